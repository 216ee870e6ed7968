//go:build integration

package outbox

import (
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// useRole makes later relays log in as a new role with the rights that the manual names.
func (s *shop) useRole() (role string) {
	role = s.query(`SELECT current_database() || '_relay'`)
	s.exec(fmt.Sprintf(`CREATE ROLE %[1]s LOGIN; GRANT SELECT, UPDATE, DELETE ON oncemq_outbox TO %[1]s;
		GRANT SELECT, INSERT, UPDATE, DELETE ON oncemq_outbox_topics TO %[1]s`, role))

	parsed := must(url.Parse(s.url))(s.t)
	parsed.User = url.User(role)
	s.url = parsed.String()
	return role
}

// These are the placeholders of JDBC and Knex, Flyway, psycopg, SQLAlchemy and PostgreSQL itself. A
// tool that splits a script may not know comments.
func TestScriptsHaveNothingThatMigrationToolsReplace(t *testing.T) {
	for _, script := range []string{defaultTable.Schema(), defaultTable.Upgrade()} {
		if found := regexp.MustCompile(`\?|[{}%]|:\w|\$[\d$]|--.*[;']`).FindAllString(script, -1); found != nil {
			t.Errorf("found %q in:\n%s", found, script)
		}
	}
}

func TestUpgradeGivesTheTablesOfANewOutbox(t *testing.T) {
	for _, name := range []string{store.DefaultTable, strings.Repeat("é", 27) + "x"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := must(store.ParseTable(name))(t)
			create := func(script string) *shop {
				s := &shop{t: t, url: pgtest.Database(t)}
				s.conn = pgtest.Connect(t, s.url)
				s.psql(script)
				return s
			}
			definition := func(s *shop) string {
				return s.query(`SELECT concat(attrelid::regclass, attname, atttypid) FROM pg_attribute JOIN pg_stat_user_tables ON relid = attrelid
					UNION SELECT concat(conname, replace(pg_get_constraintdef(oid), ' NOT VALID', '')) FROM pg_constraint
					UNION SELECT concat(relname, relacl, obj_description(oid)) FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1`)
			}

			old := create(strings.ReplaceAll(string(must(os.ReadFile("testdata/version1.sql"))(t)), store.DefaultTable, name))
			db := old.open().Store(table)
			wantError(t, db.Check(t.Context()), "upgrade it with the SQL that `oncemq outbox schema --upgrade")

			old.psql(table.Upgrade())
			old.psql(table.Upgrade())
			succeed(t, db.Check(t.Context()))
			succeed(t, db.CheckIndexes(t.Context()))
			if got, want := definition(old), definition(create(table.Schema())); got != want {
				t.Errorf("upgraded tables:\n%s\nwant:\n%s", got, want)
			}
		})
	}
}

func TestMissingIndexesAreNamed(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	shop.setDefault("quote_all_identifiers = on")
	relay := shop.relayTo(site)
	db := relay.cfg.Store

	for _, change := range []string{
		`DROP INDEX oncemq_outbox_sent`,
		`DROP INDEX oncemq_outbox_failed; CREATE INDEX ON oncemq_outbox (topic, id)`,
		`ALTER TABLE oncemq_outbox DROP CONSTRAINT oncemq_outbox_pkey; CREATE INDEX ON oncemq_outbox (idempotency_key, topic)`,
		`UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'oncemq_outbox_pending'::regclass`, // a CREATE INDEX CONCURRENTLY that failed
	} {
		shop.exec(change)
		err := db.CheckIndexes(t.Context())
		wantError(t, err, "lacks an index")

		shop.exec(err.Error()[strings.Index(err.Error(), "CREATE"):])
		succeed(t, db.CheckIndexes(t.Context()))
	}

	shop.exec(`DROP INDEX oncemq_outbox_topic_done_at_idx`)
	relay.start()
	shop.pay("a1")
	shop.await("a1=sent")
	await(t, "the warning", func() bool { return relay.Impaired() && relay.log.Count("an index is missing") == 1 })
}

func TestOnlyPoliciesThatMayHideRowsStopTheRelay(t *testing.T) {
	shop, site := newShop(t), newSite(t)
	role := shop.useRole()
	shop.exec(`ALTER TABLE oncemq_outbox ENABLE ROW LEVEL SECURITY; ALTER TABLE oncemq_outbox_topics ENABLE ROW LEVEL SECURITY;
		CREATE POLICY open ON oncemq_outbox_topics USING (true)`)
	relay := shop.relayTo(site)
	db := relay.cfg.Store

	for i, c := range []struct {
		policies []string
		allowed  bool
	}{
		{[]string{"USING (true)"}, true},
		{[]string{"TO " + role + " USING (true) WITH CHECK (true)", "USING (key = 'tenant')"}, true},
		{[]string{"FOR SELECT USING (true)", "FOR UPDATE USING (true)", "FOR DELETE USING (true)"}, true},
		{[]string{"USING (true)", "AS RESTRICTIVE TO postgres USING (false)"}, true},
		{nil, false},
		{[]string{"USING (key = 'tenant')"}, false},
		{[]string{"TO postgres USING (true)"}, false},
		{[]string{"WITH CHECK (true)"}, false},
		{[]string{"FOR SELECT USING (true)"}, false},
		{[]string{"USING (true)", "AS RESTRICTIVE USING (key = 'tenant')"}, false},
	} {
		for j := range 3 {
			shop.exec(fmt.Sprintf("DROP POLICY IF EXISTS p%d ON oncemq_outbox", j))
		}
		for j, policy := range c.policies {
			shop.exec(fmt.Sprintf("CREATE POLICY p%d ON oncemq_outbox %s", j, policy))
		}

		if !c.allowed {
			// A query must fail even before the next check.
			_, err := db.ActiveTopics(t.Context(), TopicsMax)
			wantError(t, err, "row-level security")
			wantError(t, db.Check(t.Context()), "may hide rows")
			continue
		}

		succeed(t, db.Check(t.Context()))
		succeed(t, db.CheckRights(t.Context()))
		shop.pay(fmt.Sprint("a", i))
		relay.drain()
	}
	site.want("a0 a1 a2 a3")
}
