-- This moves the sequence of an outbox past its rows. The room is for inserts in the meantime.
SELECT CASE WHEN highest >= nextval(name) THEN setval(name, highest + 1000) ELSE currval(name) END AS last_id
FROM pg_get_serial_sequence({outbox_text}, 'id') AS name, (SELECT max(id) AS highest FROM {outbox}) AS ids;

-- The pending rows then get new ids, in the order of created_at. Inserts wait for that.
DO {quote}
DECLARE
    place tid;
BEGIN
    LOCK TABLE {outbox} IN ACCESS EXCLUSIVE MODE;
    ALTER TABLE {outbox} ALTER COLUMN id SET CACHE 1 SET INCREMENT BY 1;
    FOR place IN SELECT ctid FROM {outbox} WHERE outcome IS NULL ORDER BY created_at, id LOOP
        UPDATE {outbox} SET id = DEFAULT WHERE ctid = place;
    END LOOP;
END
{quote};
