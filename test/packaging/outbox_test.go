//go:build integration

package packaging_test

import (
	"fmt"
	"io"
	"net"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/outboxcmd"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

const (
	plaintextOutbox = `outbox: {enabled: true, database: {secretName: shop-db, sslMode: disable}, extraArgs: [--keep=720h], ` +
		`extraEnv: [{name: PGTARGETSESSIONATTRS, value: read-write}]}`
	databasePassword = "battery staple"
)

func execSQL(t *testing.T, url, sql string) {
	t.Helper()
	if _, err := pgtest.Connect(t, url).Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

// createOutbox creates the relay's tables, with one pending row for the topic "invoices".
func createOutbox(t *testing.T, url, table string) {
	t.Helper()
	var schema strings.Builder
	cmd := outboxcmd.Command()
	cmd.SetArgs([]string{"schema", "--table", table})
	if err := cmd.ExecuteContext(cmdutil.WithEnv(t.Context(), cmdutil.Env{Out: &schema, Err: io.Discard, Now: time.Now})); err != nil {
		t.Fatal(err)
	}

	execSQL(t, url, schema.String())
	execSQL(t, url, "INSERT INTO "+table+" (topic, idempotency_key, value) VALUES ('invoices', 'invoice-1', 'relayed')")
}

// scrapeRelay returns the metrics of a relay that has a pending row and a rejected one. It serves all
// tables, so that they have every label.
func scrapeRelay(t *testing.T, bootstrap string) string {
	t.Helper()
	url := pgtest.Database(t)
	createOutbox(t, url, "oncemq_outbox")
	execSQL(t, url, `INSERT INTO oncemq_outbox (topic, idempotency_key, value, outcome, done_at)
		VALUES ('invoices', 'invoice-2', '', 'rejected', now())`)

	return scrapeCommand(t, outboxcmd.Command(), "oncemq_outbox_topic_needs_operator", "run", "--all-tables", "--db", url, "-b", bootstrap)
}

// startSecuredDatabase starts a server that accepts only TLS and passwords. It returns the values
// with which a relay connects, by their keys in the chart's Secrets.
func startSecuredDatabase(t *testing.T, table string) map[string]string {
	t.Helper()
	ca := testcert.NewCA()
	server := pgtest.New(t, pgtest.Options{Password: databasePassword, CA: ca})
	execSQL(t, server.URL("postgres"), "CREATE DATABASE shop")
	execSQL(t, server.URL("shop"), "CREATE SCHEMA billing")
	createOutbox(t, server.URL("shop"), table)

	host, port, _ := net.SplitHostPort(server.Addr)
	return map[string]string{
		"host": host, "port": port, "dbname": "shop", "user": pgtest.User, "password": databasePassword, "ca.crt": string(ca.PEM),
	}
}

// checkRelayed waits until a running relay has sent the row of createOutbox, and then stops it.
// admin runs a command against the cluster.
func checkRelayed(t *testing.T, relay *localContainer, metrics scrapeTarget, table string, admin func(...string) string) {
	t.Helper()
	awaitMetric(t, metrics, `oncemq_outbox_rows_total\{outcome="sent",topic="invoices"\} 1`)
	if got := admin("consume", "invoices", "-e"); got != "relayed\n" {
		t.Errorf("consumed %q, want the row's value", got)
	}

	relay.exec("outbox", "status", "--table", table)
	if args := strings.Join(relay.process.Args, " "); strings.Contains(args, databasePassword) {
		t.Errorf("the command line has the password: %s", args)
	}
	relay.stop()
}

// checkRelay runs the Deployment of securedValues against the running pods.
func (s *statefulSet) checkRelay() {
	const table = "public.events"
	t := s.t
	s.writeAdminProperties("relay")
	s.secrets["shop-db"] = t.TempDir()
	s.secrets["shop-db-ca"] = t.TempDir()
	for key, value := range startSecuredDatabase(t, table) {
		secret := "shop-db"
		if key == "ca.crt" {
			secret = "shop-db-ca"
		}
		testcert.WriteFile(s.secrets[secret], key, []byte(value))
	}

	s.pods[1].exec("topic", "create", "invoices", "--idempotency-keys")
	relay, metrics := s.startClient("outbox")
	checkRelayed(t, relay, metrics, table, s.pods[1].exec)
}

// checkRelayAsAdmin runs the Deployment of plaintextOutbox, which has a Secret only for its database.
func (s *statefulSet) checkRelayAsAdmin() {
	const table = "oncemq_outbox"
	url := pgtest.Database(s.t)
	createOutbox(s.t, url, table)

	database := pgtest.Connect(s.t, url).Config()
	s.secrets["shop-db"] = s.t.TempDir()
	for key, value := range map[string]string{
		"host": database.Host, "port": fmt.Sprint(database.Port), "dbname": database.Database, "user": database.User, "password": database.Password,
	} {
		testcert.WriteFile(s.secrets["shop-db"], key, []byte(value))
	}

	s.pods[1].exec("topic", "create", "invoices", "--idempotency-keys")
	relay, metrics := s.startClient("outbox")
	checkRelayed(s.t, relay, metrics, table, s.pods[1].exec)
}

// testRelayUnit runs the unit's command with the options that docs/outbox.md shows.
func testRelayUnit(t *testing.T, network *localNetwork) {
	const table = "billing.outbox"
	unit := ostest.ReadText(t, "../../packaging/oncemq-outbox.service")
	database := startSecuredDatabase(t, table)
	bootstrap := brokertest.Start(t, 1).Addr(1)

	network.resolves = regexp.MustCompile(`^relay$`)
	network.addresses["broker:9092"] = bootstrap
	relay := network.container("relay")
	admin := func(args ...string) string { return relay.exec(append(args, "-b", "broker:9092")...) }
	admin("topic", "create", "invoices", "--idempotency-keys")

	config := t.TempDir()
	testcert.WriteFile(config, "client.properties", []byte("bootstrap.servers="+bootstrap))
	testcert.WriteFile(config, "database-ca.crt", []byte(database["ca.crt"]))
	relay.mount(config, path.Dir(submatches(`(?m)^EnvironmentFile=(.*)`, unit)[0]))

	// Of two variables with the same name, the later one counts.
	options := submatches(`(?m)^ +((?:PG[A-Z]+|OUTBOX_OPTIONS)=.*)`, strings.ReplaceAll(ostest.ReadText(t, "../../docs/outbox.md"), "'", ""))
	relay.env = append(options, "PGHOST="+database["host"], "PGPORT="+database["port"],
		"PGUSER="+database["user"], "PGPASSWORD="+database["password"])

	flags := submatches(`OUTBOX_OPTIONS=(.*)`, strings.Join(options, "\n"))[0]
	command := submatches(`(?m)^ExecStart=\S+ (.*)`, unit)[0]
	relay.args = strings.Fields(strings.Replace(command, "$OUTBOX_OPTIONS", flags, 1))
	relay.start()
	checkRelayed(t, relay, scrapeTarget{url: "http://" + network.address("relay", 9646) + "/metrics"}, table, admin)
}

func TestChartKeepsRelayApartFromBrokers(t *testing.T) {
	t.Parallel()
	container := renderClient(t, "outbox", plaintextOutbox)
	if !slices.Contains(container.Args, "--keep=720h") {
		t.Errorf("arguments = %q, want the extra one", container.Args)
	}

	env := map[string]string{}
	for _, v := range container.Env {
		env[v.Name] = v.Value
	}
	if env["PGSSLMODE"] != "disable" || env["PGTARGETSESSIONATTRS"] != "read-write" {
		t.Errorf("variables = %q, want the TLS mode and the extra one", env)
	}
}
