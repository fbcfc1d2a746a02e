-- The server's settings, and the invalidator's slot. $1 is the slot's name.
SELECT json_build_object(
  'version', current_setting('server_version_num')::int,
  'user', quote_ident(current_user),
  'database', current_database(),
  'encoding', current_setting('server_encoding'),
  'wal_level', current_setting('wal_level'),
  'keep_size', current_setting('max_slot_wal_keep_size', true),
  'synchronous_commit', current_setting('synchronous_commit'),
  'synchronous_standby_names', current_setting('synchronous_standby_names'),
  'system_id', (SELECT system_identifier::text FROM pg_control_system()),
  'timeline', CASE WHEN NOT pg_is_in_recovery() THEN left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
  'has_free_slot', (SELECT count(*) FROM pg_replication_slots) < current_setting('max_replication_slots')::int,
  'slot', (
    SELECT json_build_object(
      'database', s.database,
      'plugin', s.plugin,
      'active_pid', s.active_pid,
      'confirmed', s.confirmed_flush_lsn,
      'retained_bytes', CASE WHEN NOT pg_is_in_recovery() THEN greatest(pg_current_wal_lsn() - s.restart_lsn, 0) END,
      -- Later versions have further reasons, in a column of their own.
      'is_lost', coalesce(to_jsonb(s) ->> 'wal_status' = 'lost', false) OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL)
    FROM pg_replication_slots s WHERE s.slot_name = $1))
