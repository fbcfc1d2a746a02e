apiVersion: v2
name: russet
description: A Redis-compatible cache cluster with automatic failover
type: application
version: 0.2.0
appVersion: 0.2.0
keywords: [cache, redis, valkey]
