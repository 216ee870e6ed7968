//go:build integration

package e2e

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// databaseCommands are the commands that connect to the database. None changes a row if it fails.
var databaseCommands = []string{"oncemq outbox run", "oncemq outbox status", "oncemq outbox resend --since -1h --yes"}

func TestOutboxTableNamesStayData(t *testing.T) {
	t.Parallel()
	s := openShop(plainWorkstation(t, sharedBroker(t).Addr()), pgtest.Database(t))
	topic := freshName()
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topic)

	var stored []string
	for i, name := range []string{"billing.outbox", "My Schema.Out Box", `a"b'; DROP SCHEMA billing; --`, `$1.{outbox} {topics} $2 :USER \q %s é`} {
		s.createNamedOutbox(name)
		key := fmt.Sprint("row", i)
		s.pay(topic, key)
		stored = append(stored, key)

		relay := s.startRelay(`--table "$TABLE"`)
		s.awaitRows(key + "=sent")
		s.expect(0, `oncemq outbox resend --table "$TABLE" --since -1h --yes`, "made 1 row pending")
		s.awaitRows(key + "=sent")
		s.expect(0, `oncemq outbox status --table "$TABLE"`, topic, "ok")
		relay.stop()
	}
	s.wantRecords(topic, strings.Join(stored, " "))

	for _, name := range []string{"''", "a.b.c", ".a", `"$(printf 'a\nb')"`, strings.Repeat("a", 56)} {
		s.expect(exitUsage, "oncemq outbox schema --table "+name, "--table: ")
	}
}

func TestOutboxRejectsWrongSetup(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	s.createNamedOutbox("newer")
	s.createNamedOutbox("half")
	s.exec(`COMMENT ON TABLE newer IS 'OnceMQ outbox, schema version 3'; DROP TABLE half_topics; CREATE TABLE other ()`)

	for _, command := range databaseCommands {
		s.expect(exitFailure, "PGDATABASE=missing "+command, `database "missing" does not exist`)
		s.expect(exitFailure, "PGUSER=missing "+command, `role "missing" does not exist`)
		s.expect(exitFailure, command+" --table 'No such'", `has no table "No such"`, "`oncemq outbox schema --table 'No such'`")
		s.expect(exitFailure, command+" --table newer", `has schema version "3", and this release needs version 2`)
		s.expect(exitFailure, command+" --table half", `has no table "half_topics"`)
		s.expect(exitFailure, command+" --table other", "is not an outbox")
		s.expect(exitUsage, command+" --db mysql://$PGHOST:$PGPORT/shop", "--db: invalid database URL")
		s.expect(exitUsage, "PGSSLMODE=verify-full PGSSLROOTCERT=missing.crt "+command, "missing.crt")
	}

	for _, flag := range []string{"--keep 0s", "--poll-interval -1s", "--metrics-listen 9646"} {
		s.expect(exitUsage, "oncemq outbox run "+flag, strings.Fields(flag)[0]+": invalid value")
	}
	s.expect(exitFailure, "oncemq outbox run --metrics-listen $PGHOST:$PGPORT", "--metrics-listen: ", "address already in use")
	s.expect(exitUsage, "oncemq outbox status --max-age 0s", "--max-age: invalid value")
	s.expect(exitUsage, "oncemq outbox resend", "--since is required")
	s.expect(exitUsage, "oncemq outbox run --keep 7", "--keep: invalid value", "7d")
	s.expect(exitUsage, "oncemq outbox resend --since yesterday", "--since: invalid time")

	// The unspecified address is not a loopback address, but leads to the test's own server.
	for _, command := range []string{"status", "run"} {
		s.expect(exitFailure, "PGHOST=0.0.0.0 PGSSLMODE= oncemq outbox "+command, "turn on ssl in the database", "sslmode=disable")
	}
	s.expect(0, "PGHOST=0.0.0.0 PGSSLMODE=disable oncemq outbox status --table oncemq_outbox", "no rows")

	// Without the guard, the invalid port would still keep the command from a default server.
	s.expect(exitUsage, "unset PGHOST PGDATABASE; PGPORT=0 oncemq outbox status", "--db is required")
}

// However a parser reads one of these strings, its host and port are those of the test's server.
func TestOutboxPrintsNoPasswordOfMalformedURL(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	config := s.conn.Config()
	fill := strings.NewReplacer("SECRET", plantedPassword, "HOST", config.Host, "ADDR", fmt.Sprint(config.Host, ":", config.Port))

	for i, db := range []string{
		// The user is 127.0.0.1, and the password has a character that ends the host.
		"postgres://ADDR/SECRET@ADDR/shop",
		"postgres://ADDR?SECRET=SECRET@ADDR/shop",
		"postgres://ADDR#SECRET@ADDR/shop",
		"postgres://app:SECRET@ADDR/SECRET@ADDR/shop",
		"postgres://app:SECRET%zz@ADDR/shop",
		"postgres://app:SECRET SECRET@ADDR/shop",
		"postgres://HOST:SECRET/shop",
		"postgres://app:SECRET@ADDR/shop?sslmode=wrong",

		"postgress://app:SECRET@ADDR/shop",
		"postgress://app:SECRET@ADDR/shop?sslmode=disable",
		"postgres:/app:SECRET@ADDR/shop?sslmode=disable",
		"app:SECRET@ADDR/shop?sslmode=disable",
		"jdbc:postgresql://ADDR/shop?password=SECRET",

		"postgres://ADDR/shop?password=SECRET",
		"postgres://ADDR/shop?password=SECRET%zz",
		"postgres://ADDR/shop?password=SECRET&SECRET",
		"postgres://ADDR?password=SECRET&SECRET=SECRET",
		"postgres://ADDR?pasword=SECRET",
		"postgres://ADDR/shop&password=SECRET",
		"postgres://ADDR/shop;password=SECRET",
		"postgres://ADDR/shop?user=app?password=SECRET",

		"dbname=shop password=SECRET",
		"password=SECRET SECRET",
		"password=SECRET SECRET=SECRET",
		"password='SECRET SECRET",
		"password=SECRET port=wrong",
		"user= password=SECRET",
		"sslmode=verify-full sslrootcert= password=SECRET",
		"dbname=shop;password=SECRET",
		"dbname=postgres://app:SECRET@ADDR/shop",
	} {
		command := databaseCommands[i%2] // the relay logs some errors, and the other commands return all
		cmd := s.command("exec " + command + ` --db "$DB"`)
		cmd.Env = append(cmd.Env, "DB="+fill.Replace(db))

		out, _ := cmd.CombinedOutput()
		code := cmd.ProcessState.ExitCode()
		if code != exitFailure && code != exitUsage || strings.Contains(string(out), plantedPassword) {
			t.Errorf("%s --db %q: code %d and\n%swant an error without the password", command, db, code, out)
		}
	}
}

func TestOutboxWaitsForDatabaseAndCluster(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	server := pgtest.New(t, pgtest.Options{})
	db := server.Database(t)
	s := openShop(plainWorkstation(t, b.Addr()), db)
	s.createOutbox()
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")
	s.pay("payments", "a")

	terminate(t, b)
	noError(t, server.Stop(t.Context()))
	s.expect(exitFailure, "oncemq outbox status", "connection refused")

	// A relay that waits also stops cleanly.
	relay, stopped := s.startRelay(""), s.startRelay("")
	stopped.awaitLog("cannot use the database; waiting for it")
	stopped.stop()

	relay.awaitLog("cluster is unavailable; the relay will wait for it")
	relay.awaitLog("cannot use the database; waiting for it")
	if _, found := relay.awaitMetrics(map[string]float64{"database_up": 0}).Sum("oncemq_outbox_pending_rows"); found {
		t.Error("the relay reports pending rows while the database is down")
	}

	noError(t, server.Restart(t.Context()))
	s.conn = pgtest.Connect(t, db)
	relay.awaitLog("database is available")
	s.awaitOutput("oncemq outbox status", "payments .*the cluster is unavailable")
	s.wantRows("a=new")

	ownBroker(t, b.Config())
	s.awaitRows("a=sent")
	s.wantRecords("payments", "a")
}

// databasePassword has the characters that a URL or a password file must escape.
const databasePassword = plantedPassword + ` /?#@%:\`

// newSecuredShop returns a shop whose database and cluster need TLS and a login. The commands log
// in to the database as "relay", with exactly the rights that the relay needs. The profile "relay"
// has no ACLs yet.
func newSecuredShop(t *testing.T) *shop {
	server := pgtest.New(t, pgtest.Options{Password: databasePassword, CA: testcert.NewCA()})
	s := openShop(newWorkstation(t), server.Database(t))

	// psql 14 does not match the IP addresses in a certificate.
	s.setenv("PGHOST=localhost", "PGSSLMODE=verify-full", "PGSSLROOTCERT="+server.CAFile())
	passwords := s.save("pgpass", "*:*:*:*:"+strings.NewReplacer(`:`, `\:`, `\`, `\\`).Replace(databasePassword))
	noError(t, os.Chmod(passwords, 0o600))
	s.createOutbox()

	for _, role := range []string{"relay", "app", "monitor"} {
		s.exec("CREATE ROLE " + role + " LOGIN PASSWORD '" + databasePassword + "'")
	}
	s.exec(`GRANT SELECT, UPDATE, DELETE ON oncemq_outbox TO relay;
		GRANT SELECT, INSERT, UPDATE, DELETE ON oncemq_outbox_topics TO relay;
		GRANT INSERT ON oncemq_outbox TO app;
		GRANT SELECT ON oncemq_outbox, oncemq_outbox_topics TO monitor`)
	s.setenv("PGUSER=relay")

	s.expect(0, "oncemq user create relay --password-file app.pw --save-profile relay")
	return s
}

func TestOutboxWithTLSLoginsAndRights(t *testing.T) {
	t.Parallel()
	s := newSecuredShop(t)
	s.checkLogins()
	s.checkDatabaseRights()
	s.checkACLs()
}

func (s *shop) checkLogins() {
	testcert.NewCA().Write(s.dir, "other")
	for _, command := range databaseCommands {
		s.expect(exitFailure, "PGPASSWORD="+plantedPassword+" "+command, `password authentication failed for user "relay"`)
		s.expect(exitFailure, "PGPASSFILE=missing "+command, `password authentication failed for user "relay"`)
		s.expect(exitFailure, "PGSSLROOTCERT=other.crt "+command, "unknown authority")
		s.expect(exitFailure, "PGSSLROOTCERT=other.crt PGSSLMODE=verify-ca "+command, "unknown authority")
		s.expect(exitFailure, "PGSSLMODE=disable "+command, "no encryption")
	}

	s.setenv("SECRET="+databasePassword, "USERINFO="+url.UserPassword("monitor", databasePassword).String())
	s.expect(0, `PGPASSFILE=missing PGPASSWORD="$SECRET" oncemq outbox status`, "no rows")
	s.expect(0, `PGPASSFILE=missing oncemq outbox status --db "postgres://$USERINFO@$PGHOST:$PGPORT/$PGDATABASE"`, "no rows")

	s.expect(0, "oncemq profile create wrong -b $BROKER --tls-ca ca.crt --user relay < admin.pw")
	s.expect(exitFailure, "oncemq outbox run --profile wrong", `login as "relay" with SCRAM-SHA-512 failed`)
	s.expect(0, "oncemq profile create plaintext -b $BROKER")
	s.expect(exitFailure, "oncemq outbox run --profile plaintext", "requires TLS")
}

func (s *shop) checkDatabaseRights() {
	for table, rights := range map[string]string{"oncemq_outbox": "SELECT UPDATE DELETE", "oncemq_outbox_topics": "SELECT INSERT UPDATE DELETE"} {
		for right := range strings.FieldsSeq(rights) {
			s.exec("REVOKE " + right + " ON " + table + " FROM relay")
			s.expect(exitFailure, "oncemq outbox run", "permission denied for table "+table+" ", "the relay needs SELECT, UPDATE and DELETE on")
			s.exec("GRANT " + right + " ON " + table + " TO relay")
		}
	}
}

// checkACLs has a topic for each missing ACL, which is also its name and that of its row.
func (s *shop) checkACLs() {
	const status = "PGUSER=monitor oncemq outbox status"
	topics := []string{"write", "read", "describe_configs", "all"}
	for i, granted := range []string{"read,describe_configs", "write,describe_configs", "write,read", ""} {
		s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topics[i])
		if granted != "" {
			s.expect(0, "oncemq acl allow relay --operation "+granted+" --topic "+topics[i])
		}
		s.expect(0, fmt.Sprintf(`psql -U app -c "INSERT INTO oncemq_outbox (topic, idempotency_key, value) VALUES ('%s', '%[1]s', 'paid')"`, topics[i]))
	}

	s.startRelay("--profile relay --keep 7d")
	var grants []string
	for _, topic := range topics {
		grants = append(grants, s.awaitOutput(status, "(?m)^"+topic+" .*not authorized.*`(oncemq acl allow .*)`"))
	}
	s.wantRows("write=new read=new describe_configs=new all=new")

	s.expect(0, strings.Join(grants, " && "))
	s.awaitRows("write=sent read=sent describe_configs=sent all=sent")
	s.expect(0, "oncemq outbox resend --profile relay --since -1h --yes", "all: made 1 row pending")
	s.awaitRows("write=sent read=sent describe_configs=sent all=sent")
	for _, topic := range topics {
		s.wantRecords(topic, "paid")
	}

	// The cleanup is the only use of DELETE on the outbox.
	s.exec(`UPDATE oncemq_outbox SET done_at = now() - interval '8 days'`)
	s.awaitRows("")
	s.expect(0, status)
}
