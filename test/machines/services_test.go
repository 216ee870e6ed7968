//go:build soak && linux

package machines_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// service is the copier or the outbox relay on a machine. It moves the numbers 1, 2, 3 and so on
// from a server on the operator's computer to a topic of the cluster.
type service struct {
	unit    string
	machine *machine
	topic   string
	// metricsPort is the port that the unit opens.
	metricsPort int
	// submit stores a range of numbers in the service's source.
	submit    func(first, last int)
	submitted int
}

// submitMore gives the service more numbers to move.
func (s *service) submitMore() {
	const count = 30
	s.submit(s.submitted+1, s.submitted+count)
	s.submitted += count
}

// check waits until the topic has the last number, and requires each number once and in order.
func (s *service) check(t *testing.T, o *operator) {
	t.Helper()
	awaitService(t, s.machine, s.unit)

	var got string
	await(t, "the records of "+s.unit, func() (err error) {
		got, err = o.try("oncemq consume -e " + s.topic)
		if err == nil && !strings.HasSuffix(got, fmt.Sprint("\n", s.submitted)) {
			err = fmt.Errorf("the topic has %d of %d", len(strings.Fields(got)), s.submitted)
		}
		return err
	})
	if got != o.run(fmt.Sprint("seq ", s.submitted)) {
		t.Fatalf("%s has %v, want 1 to %d", s.topic, strings.Fields(got), s.submitted)
	}

	metrics := s.machine.run(fmt.Sprintf("curl --silent --fail 127.0.0.1:%d/metrics", s.metricsPort))
	wantContains(t, "the metrics of "+s.unit, metrics, strings.ReplaceAll(s.unit, "-", "_"))
}

// configure writes a file of the service, which only root and the given group can read.
func (s *service) configure(file, group, content string) {
	s.machine.feed(fmt.Sprintf("cat >new; sudo install -D -g %s -m 640 new /etc/%s/%s", group, s.unit, file), content)
}

// configureLogin creates a user in the cluster, and writes the manual's client properties for it.
func (s *service) configureLogin(t *testing.T, o *operator, file, user string) {
	t.Helper()
	password := o.run(fmt.Sprintf("(umask 077; openssl rand -hex 24 | tee %s.pw)", user))
	o.run(fmt.Sprintf("oncemq user create %s --password-file %[1]s.pw", user))

	login := strings.NewReplacer("=app", "="+user, `"app"`, `"`+user+`"`, "PASSWORD", password, "=ca.crt", "=/etc/"+s.unit+"/ca.crt")
	s.configure(file, s.unit, login.Replace(manual(t, "security.md", "security.protocol=SASL_SSL")))
	s.configure("ca.crt", s.unit, o.read("ca.crt"))
}

// startCopier follows "Run the copier". The source is a single node.
func startCopier(t *testing.T, o *operator, m *machine) *service {
	t.Helper()
	const source = "source.example.com:9092"
	const onSource = " --command-config source.properties"
	o.start("source", "oncemq serve --data source --allow-anonymous --listen "+source)
	o.run("echo bootstrap.servers=" + source + " >source.properties")
	await(t, "the copier's source", func() error {
		_, err := o.try("oncemq topic list" + onSource)
		return err
	})

	s := &service{unit: "oncemq-mirror", machine: m, topic: "orders.eu", metricsPort: 9645}
	s.submit = func(first, last int) {
		o.run(fmt.Sprintf("seq %d %d | oncemq produce %s", first, last, s.topic) + onSource)
	}
	o.run("oncemq topic create --partitions 1 " + s.topic + onSource)

	s.configureLogin(t, o, "destination.properties", "copier")
	for line := range strings.Lines(manual(t, "standby.md", "--save-profile standby-copier")) {
		if grant, found := strings.CutSuffix(line, " --profile standby\n"); found && strings.Contains(grant, "acl allow") {
			o.run(grant)
		}
	}
	s.configure("source.properties", s.unit, o.read("source.properties"))
	s.configure("options", "root", manual(t, "standby.md", "MIRROR_OPTIONS="))
	m.run(manual(t, "standby.md", "enable --now oncemq-mirror"))
	return s
}

// startRelay follows "Run the outbox relay".
func startRelay(t *testing.T, o *operator, m *machine) *service {
	t.Helper()
	ca := testcert.NewCA()
	server := pgtest.New(t, pgtest.Options{Password: "secret", CA: ca, Hosts: []string{"db.example.com", "127.0.0.1"}})
	forward(t, ownAddress+":5432", server.Addr)
	execute := func(database, sql string) {
		t.Helper()
		conn, err := pgx.Connect(t.Context(), server.URL(database))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
	}

	execute("postgres", "CREATE DATABASE shop")
	execute("shop", `CREATE ROLE app; CREATE ROLE relay LOGIN PASSWORD 'correct horse';
		CREATE SCHEMA billing; GRANT USAGE ON SCHEMA billing TO app, relay`)
	execute("shop", o.run("oncemq outbox schema --table billing.outbox"))
	execute("shop", strings.ReplaceAll(manual(t, "outbox.md", "TO relay"), "oncemq_outbox", "billing.outbox"))

	s := &service{unit: "oncemq-outbox", machine: m, topic: "invoices", metricsPort: 9646}
	s.submit = func(first, last int) {
		execute("shop", fmt.Sprintf(`INSERT INTO billing.outbox (topic, idempotency_key, key, value)
			SELECT '%s', n, 'customer', n FROM generate_series(%d, %d) AS n`, s.topic, first, last))
	}
	o.run("oncemq topic create --partitions 1 --idempotency-keys " + s.topic)

	s.configureLogin(t, o, "client.properties", "relay")
	o.run(strings.ReplaceAll(manual(t, "outbox.md", "acl allow User:relay"), "payments", s.topic))
	s.configure("database-ca.crt", s.unit, string(ca.PEM))
	s.configure("options", "root", manual(t, "outbox.md", "OUTBOX_OPTIONS="))
	m.run(manual(t, "outbox.md", "enable --now oncemq-outbox"))
	return s
}

// forward lets the machines reach a server that listens only on loopback.
func forward(t *testing.T, from, to string) {
	t.Helper()
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src) // the other side notices the close
		_ = dst.Close()
	}
	serve(t, "tcp", from, func(client net.Conn) {
		server, err := net.Dial("tcp", to)
		if err != nil {
			_ = client.Close()
			return
		}
		go pipe(server, client)
		go pipe(client, server)
	})
}
