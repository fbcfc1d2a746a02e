apiVersion: v2
name: russet
description: A Redis-compatible cache cluster with automatic failover
type: application
version: 0.1.0
appVersion: 0.1.0
keywords: [cache, redis, valkey]
