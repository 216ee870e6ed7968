//go:build integration

package outbox

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
	"github.com/oncemq/oncemq/oncemqtest"
)

// payments is the topic of most tests.
const payments = "payments"

// hangTimeout limits a wait that only a bug lets run out.
const hangTimeout = 2 * time.Minute

// shop is a database with an outbox.
type shop struct {
	t    *testing.T
	url  string
	conn *pgx.Conn
}

// newShop returns a shop on the shared server, and runs the test in parallel with others.
func newShop(t *testing.T) *shop {
	t.Parallel()
	return shopAt(t, pgtest.Database(t))
}

func shopAt(t *testing.T, url string) *shop {
	s := &shop{t: t, url: url, conn: pgtest.Connect(t, url)}
	s.exec(defaultTable.Schema())
	return s
}

func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func (s *shop) exec(sql string, arguments ...any) {
	s.t.Helper()
	must(s.conn.Exec(s.t.Context(), sql, arguments...))(s.t)
}

const insertSQL = `INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) VALUES ('payments', $1, left($1, 1), $1)`

// pay inserts a row for each name, which is its idempotency key and its value. The name's first
// letter is the record key.
func (s *shop) pay(names ...string) {
	s.t.Helper()
	for _, name := range names {
		s.exec(insertSQL, name)
	}
}

// query returns the rows of a query with one column, separated by spaces.
func (s *shop) query(sql string) string {
	s.t.Helper()
	rows := must(s.conn.Query(s.t.Context(), sql))(s.t)
	return strings.Join(must(pgx.CollectRows(rows, pgx.RowTo[string]))(s.t), " ")
}

// outcomes returns all rows as KEY=OUTCOME. A pending row is "new" or "started".
func (s *shop) outcomes() string {
	s.t.Helper()
	return s.query(`SELECT idempotency_key || '=' || coalesce(outcome, CASE WHEN first_sent_at IS NULL THEN 'new' ELSE 'started' END)
		FROM oncemq_outbox ORDER BY id`)
}

func (s *shop) want(outcomes string) {
	s.t.Helper()
	if got := s.outcomes(); got != outcomes {
		s.t.Fatalf("rows = %s, want %s", got, outcomes)
	}
}

// age makes all times of the named rows older.
func (s *shop) age(d time.Duration, names ...string) {
	s.t.Helper()
	s.exec(`UPDATE oncemq_outbox SET first_sent_at = first_sent_at - $1::interval, done_at = done_at - $1::interval
		WHERE idempotency_key = ANY ($2)`, d, names)
}

var defaultTable, _ = store.ParseTable(store.DefaultTable)

func (s *shop) open() *store.Database {
	db := must(store.Open(s.url))(s.t)
	s.t.Cleanup(db.Close)
	return db
}

// site is a cluster with the topic payments.
type site struct {
	*oncemqtest.Cluster
	t       *testing.T
	brokers Brokers
}

func emptySite(t *testing.T) *site {
	cluster := oncemqtest.Start(t, oncemqtest.Setting("offsets.topic.num.partitions", "1"))
	client := must(kgo.NewClient(append(adminclient.Options(), kgo.SeedBrokers(cluster.Addrs()...), kgo.MetadataMinAge(adminclient.RetryInterval))...))(t)
	t.Cleanup(client.Close)

	admin := adminclient.New(client, adminclient.Timeouts{Request: hangTimeout, Leader: hangTimeout, Retry: hangTimeout})
	return &site{Cluster: cluster, t: t, brokers: Brokers{Admin: admin, Addresses: cluster.Addrs(), Now: time.Now}}
}

// newSite gives the topic idempotency keys and the settings, each as NAME=VALUE.
func newSite(t *testing.T, assignments ...string) *site {
	s := emptySite(t)
	s.create(payments, assignments...)
	return s
}

func (s *site) create(topic string, assignments ...string) {
	configs := oncemqtest.IdempotencyKeys()
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		configs[name] = value
	}
	s.CreateTopicWithConfigs(topic, 1, configs)
}

func (s *site) alter(name, value string) {
	s.t.Helper()
	responses := must(s.brokers.Admin.Admin.AlterTopicConfigs(s.t.Context(), []kadm.AlterConfig{{Name: name, Value: &value}}, payments))(s.t)
	if responses[0].Err != nil {
		s.t.Fatal(responses[0].Err)
	}
}

// produce stores a record as another application would.
func (s *site) produce(idempotencyKey, value string) {
	s.t.Helper()
	record := &kgo.Record{Topic: payments, Value: []byte(value), Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(idempotencyKey)}}}
	if err := s.brokers.Admin.Kafka.ProduceSync(s.t.Context(), record).FirstErr(); err != nil {
		s.t.Fatal(err)
	}
}

// want checks the values of the topic's records, in their order.
func (s *site) want(values string) {
	s.t.Helper()
	s.wantValues(s.Records(payments), values)
}

// wantByKey is want for records that are grouped by their record keys.
func (s *site) wantByKey(values string) {
	s.t.Helper()
	records := s.Records(payments)
	slices.SortStableFunc(records, func(a, b oncemqtest.Record) int { return bytes.Compare(a.Key, b.Key) })
	s.wantValues(records, values)
}

func (s *site) wantValues(records []oncemqtest.Record, values string) {
	s.t.Helper()
	var got []string
	for _, record := range records {
		got = append(got, fmt.Sprintf("%.20s", record.Value))
	}
	if !slices.Equal(got, strings.Fields(values)) {
		s.t.Fatalf("records = %s, want %s", got, values)
	}
}

// stepper is a relay for the topic payments, whose checks and rounds the test runs one at a time.
type stepper struct {
	*Relay
	t      *testing.T
	db     *store.Database
	worker *worker
	keeper *keeper
	log    *logtest.Buffer
	// ahead is added to the relay's clock.
	ahead atomic.Int64
	// beforeSend and afterSend are called for each wave, if they are set.
	beforeSend, afterSend func([]store.Row)
}

var relays atomic.Int64

func (s *shop) relayTo(to *site) *stepper {
	r := &stepper{t: s.t, db: s.open(), log: new(logtest.Buffer)}
	brokers := to.brokers
	brokers.Now = func() time.Time { return time.Now().Add(time.Duration(r.ahead.Load())) }

	r.Relay = NewRelay(Config{
		Store: r.db.Store(defaultTable), Cluster: hookedCluster{brokers, r}, Name: fmt.Sprint("relay-", relays.Add(1)),
		PollInterval: DefaultPollInterval, Logger: r.log.Logger(), Now: brokers.Now,
	})
	r.worker = newWorker(r.Relay, payments)
	r.keeper = newKeeper(r.Relay, r.worker)
	s.t.Cleanup(r.worker.closeSender)
	return r
}

type hookedCluster struct {
	Cluster
	relay *stepper
}

func (c hookedCluster) NewSender(topic Target) (Sender, error) {
	sender, err := c.Cluster.NewSender(topic)
	return hookedSender{sender, c.relay}, err
}

type hookedSender struct {
	Sender
	relay *stepper
}

func (s hookedSender) Send(ctx context.Context, rows []store.Row, until time.Time) []Delivery {
	if s.relay.beforeSend != nil {
		s.relay.beforeSend(rows)
	}
	deliveries := s.Sender.Send(ctx, rows, until)
	if s.relay.afterSend != nil {
		s.relay.afterSend(rows)
	}
	return deliveries
}

// once returns a hook that calls f the first time.
func once(f func()) func([]store.Row) {
	done := false
	return func([]store.Row) {
		if !done {
			done = true
			f()
		}
	}
}

func (r *stepper) check() error { return r.keeper.check(r.t.Context()) }

// permit runs a check that must give the worker a permit.
func (r *stepper) permit() *permit {
	r.t.Helper()
	if err := r.check(); err != nil || r.worker.permit.Load() == nil {
		r.t.Fatalf("the check gave no permit: %v", err)
	}
	return r.worker.permit.Load()
}

// round runs a check and one round.
func (r *stepper) round() error {
	r.t.Helper()
	_, err := r.worker.round(r.t.Context(), r.permit())
	return err
}

// drain runs a check and then rounds, as long as the worker asks for more. It returns their number.
func (r *stepper) drain() (rounds int) {
	r.t.Helper()
	p := r.permit()
	for more := true; more; rounds++ {
		more = must(r.worker.round(r.t.Context(), p))(r.t)
	}
	return rounds
}

func (r *stepper) status() store.TopicStatus {
	r.t.Helper()
	topics := must(r.cfg.Store.Status(r.t.Context(), TopicsMax))(r.t)
	return topics[slices.IndexFunc(topics, func(t store.TopicStatus) bool { return t.Topic == payments })]
}

// wantFault runs a check that must fail with the text, which the status must then have too.
func (r *stepper) wantFault(text string) {
	r.t.Helper()
	wantError(r.t, r.check(), text)
	if status := r.status(); !strings.Contains(status.Fault, text) || status.Relay != "" || r.worker.permit.Load() != nil {
		r.t.Fatalf("status = %+v, want the fault %q and neither a lease nor a permit", status, text)
	}
}

// start runs the whole relay until the test ends or calls stop.
func (r *stepper) start() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := r.Run(ctx); err != nil {
			r.t.Error(err)
		}
	}()

	stop = func() {
		cancel()
		<-done
	}
	r.t.Cleanup(func() {
		stop()
		if r.t.Failed() {
			r.t.Log(r.log)
		}
	})
	return stop
}

// expireLeases has the effect of a relay that is paused for longer than its lease.
func (s *shop) expireLeases() {
	s.exec(`UPDATE oncemq_outbox_topics SET lease_until = now() - interval '1 second'`)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error = %v, want %q", err, text)
	}
}

// await polls a condition until it holds.
var await = waittest.Poller{Interval: 20 * time.Millisecond, Timeout: hangTimeout}.Until

func (s *shop) await(outcomes string) {
	s.t.Helper()
	await(s.t, outcomes, func() bool { return s.outcomes() == outcomes })
}
