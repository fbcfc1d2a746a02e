-- The publication $1, and for each rule the table $3[i] in the schema $2[i], with its partitions and children.
--
-- This reads only catalogs. Views such as pg_publication_tables lock the tables, and would wait for a migration.
WITH publication AS (SELECT p.*, p.xmin AS version FROM pg_publication p WHERE p.pubname = $1),
members AS (
  SELECT r.oid, r.prpubid AS publication, r.prrelid AS relation, NULL::oid AS schema,
    to_jsonb(r) ->> 'prqual' IS NOT NULL AS has_row_filter, to_jsonb(r) ->> 'prattrs' IS NOT NULL AS has_column_list
  FROM pg_publication_rel r
  /* schemas */
)
SELECT json_build_object(
  'publication', (
    SELECT json_build_object(
      'oid', p.oid::int8,
      'version', p.version::text,
      'has_all_tables', p.puballtables,
      'has_all_operations', p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate,
      'is_via_root', p.pubviaroot,
      'has_generated_columns', coalesce(to_jsonb(p) ->> 'pubgencols' = 's', false))
    FROM publication p),
  'tables', (
    SELECT json_agg(CASE WHEN root.oid IS NOT NULL THEN json_build_object(
      'columns', (
        SELECT coalesce(json_agg(json_build_object(
          'name', a.attname,
          'version', a.xmin::text,
          'type_oid', a.atttypid::int8,
          'base_type', (
            WITH RECURSIVE base AS (
              SELECT t.typname, t.typtype, t.typbasetype FROM pg_type t WHERE t.oid = a.atttypid
              UNION ALL
              SELECT t.typname, t.typtype, t.typbasetype FROM pg_type t JOIN base ON t.oid = base.typbasetype)
            SELECT CASE WHEN typtype = 'e' THEN 'anyenum' ELSE typname END FROM base WHERE typtype <> 'd'),
          'is_deterministic', NOT EXISTS (
            SELECT FROM pg_collation l WHERE l.oid = a.attcollation AND NOT l.collisdeterministic),
          'is_nullable', NOT a.attnotnull,
          'generated', a.attgenerated) ORDER BY a.attnum), '[]')
        FROM pg_attribute a WHERE a.attrelid = root.oid AND a.attnum > 0 AND NOT a.attisdropped),
      'relations', (
        WITH RECURSIVE tree(oid) AS (
          SELECT root.oid
          UNION
          SELECT i.inhrelid FROM pg_inherits i JOIN tree ON i.inhparent = tree.oid WHERE NOT i.inhdetachpending)
        SELECT json_agg(json_build_object(
          'oid', c.oid::int8,
          'name', c.oid::regclass::text,
          'kind', c.relkind,
          'is_logged', c.relpersistence = 'p',
          'has_primary_key', EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary AND i.indimmediate),
          'has_full_identity', c.relreplident = 'f',
          'identity', ARRAY(
            SELECT a.attname FROM pg_index i
            JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
            WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate
              AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END
            ORDER BY a.attnum),
          'memberships', m.memberships,
          'is_filtered', m.is_filtered,
          'has_other_publication', m.has_other_publication OR EXISTS (
            SELECT FROM pg_publication o WHERE o.puballtables AND o.pubname <> $1),
          'has_column_list', m.has_column_list) ORDER BY c.oid <> root.oid, c.oid)
        FROM tree JOIN pg_class c USING (oid), LATERAL (
          SELECT coalesce(array_agg(DISTINCT m.oid::int8) FILTER (WHERE m.publication = p.oid), '{}') AS memberships,
            coalesce(bool_or(m.publication = p.oid AND (m.has_row_filter OR m.has_column_list)), false) AS is_filtered,
            coalesce(bool_or(m.publication IS DISTINCT FROM p.oid), false) AS has_other_publication,
            coalesce(bool_or(m.has_column_list), false) AS has_column_list
          FROM pg_class ancestor
          JOIN members m ON m.relation = ancestor.oid OR m.schema = ancestor.relnamespace
          LEFT JOIN publication p ON true
          WHERE ancestor.oid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)) || c.oid)) m)
      ) END ORDER BY wanted.ordinality)
    FROM unnest($2::name[], $3::name[]) WITH ORDINALITY AS wanted(schema, name)
    LEFT JOIN pg_namespace n ON n.nspname = wanted.schema
    LEFT JOIN pg_class root ON root.relnamespace = n.oid AND root.relname = wanted.name))
