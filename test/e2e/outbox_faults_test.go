//go:build integration

package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var outboxRounds = flag.Int("outbox-rounds", 1, "rounds of faults in TestOutboxUnderFaults; three have every pair of faults")

// recoveryTimeout limits the wait for the relays after a fault, which can include a lease and the
// timeout of a send.
const recoveryTimeout = 3 * waitTimeout

// The kinds of faults.
const (
	relayKilled     = "lease holder killed"
	relayPaused     = "lease holder paused briefly"
	relayOutlasted  = "lease holder paused beyond its lease"
	leaseTakenAway  = "lease taken from a running relay"
	leaderKilled    = "partition leader killed"
	databaseCrashed = "database killed"
)

// outboxWorld is a database, two relays and three nodes.
type outboxWorld struct {
	*shop
	url      string
	database *pgtest.Server
	cluster  *brokerproc.Cluster
	relays   []*relayProcess
	// happened counts the faults by kind, each when it has been healed.
	happened map[string]int
}

// outboxFault starts a fault and returns the function that ends it.
type outboxFault func() (heal func())

// Each committed row becomes one record, in the order of its record key, whatever crashes.
func TestOutboxUnderFaults(t *testing.T) {
	t.Parallel()
	w := newOutboxWorld(t)
	writers := startOutboxWriters(t, w.url)

	// The lengths have no common divisor, so the rounds pair the faults in different ways.
	none := func() func() { return func() {} }
	ofRelays := []outboxFault{w.killRelay, w.pauseRelay, none, w.pauseRelayBeyondLease, w.takeLease, w.killRelay, w.pauseRelay}
	ofServers := []outboxFault{w.killLeader, none, w.killDatabase}

	w.awaitProgress()
	for step := 0; step < *outboxRounds*len(ofRelays) && !t.Failed(); step++ {
		healRelay := ofRelays[step%len(ofRelays)]()
		healServer := ofServers[step%len(ofServers)]()
		<-time.After(rand.N(time.Second))

		healServer()
		healRelay()
		w.awaitProgress()
	}

	written := writers.stop()
	w.await("the relays have sent all rows", `SELECT NOT EXISTS (SELECT FROM oncemq_outbox WHERE outcome IS NULL)`)
	table, records := w.readTable(), w.readTopics()
	violations := checkOutbox(written, table, records)
	if len(violations) > 0 {
		t.Fatalf("%d violations, such as:\n%s", len(violations), strings.Join(violations[:min(10, len(violations))], "\n"))
	}

	countSituations(w.happened, written, table)
	t.Logf("%d rows written, %d records stored; %v", len(written), len(records), w.happened)
	for _, kind := range slices.Concat(requiredSituations, []string{relayKilled, relayPaused, relayOutlasted, leaseTakenAway, leaderKilled, databaseCrashed}) {
		if w.happened[kind] == 0 {
			t.Errorf("never happened: %s", kind)
		}
	}
	w.expect(0, "oncemq outbox status")
}

func newOutboxWorld(t *testing.T) *outboxWorld {
	// Without the WAL writer, only another commit makes an asynchronous one durable.
	database := pgtest.New(t, pgtest.Options{Settings: map[string]string{"wal_writer_delay": "10s"}})
	w := &outboxWorld{url: database.Database(t), database: database, cluster: startCluster(t), happened: map[string]int{}}

	w.shop = openShop(plainWorkstation(t, strings.Join(w.cluster.Addrs(), ",")), w.url)
	w.createOutbox()
	for _, topic := range outboxTopics {
		w.expect(0, "oncemq topic create -p 3 --replication-factor 3 --idempotency-keys "+topic)
	}
	w.relays = []*relayProcess{w.startRelay(""), w.startRelay("")}
	return w
}

// await fails the test unless a query returns true in time. The test goes on, so that the checker
// can say what is wrong.
func (w *outboxWorld) await(what, query string, arguments ...any) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), recoveryTimeout)
	defer cancel()

	for !w.t.Failed() {
		var holds bool
		noError(w.t, w.conn.QueryRow(w.t.Context(), query, arguments...).Scan(&holds))
		if holds {
			return
		}

		select {
		case <-ctx.Done():
			w.t.Errorf("timed out waiting until %s", what)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// awaitProgress waits until each topic has been sent a row that was inserted after the call.
func (w *outboxWorld) awaitProgress() {
	w.t.Helper()
	var now time.Time
	noError(w.t, w.conn.QueryRow(w.t.Context(), `SELECT now()`).Scan(&now))

	for _, topic := range outboxTopics {
		w.await("a new row is sent to "+topic, `SELECT EXISTS (SELECT FROM oncemq_outbox
			WHERE topic = $1 AND outcome = 'sent' AND done_at > $2 AND created_at > $2)`, topic, now)
	}
}

// leasedSQL selects the topic $1 if the relay with the process ID $2 has its lease.
const leasedSQL = `SELECT FROM oncemq_outbox_topics WHERE topic = $1 AND lease_until > now() AND split_part(lease_owner, ':', 2) = $2`

// leaseHolder returns a random topic, and the index of the relay that has its lease.
func (w *outboxWorld) leaseHolder() (topic string, holder int) {
	w.t.Helper()
	topic = outboxTopics[rand.N(len(outboxTopics))]
	eventually(w.t, func() (bool, string) {
		holder = slices.IndexFunc(w.relays, func(r *relayProcess) (leased bool) {
			noError(w.t, w.conn.QueryRow(w.t.Context(), `SELECT EXISTS (`+leasedSQL+`)`, topic, fmt.Sprint(r.pid())).Scan(&leased))
			return leased
		})
		return holder >= 0, "no relay has the lease of " + topic
	})
	return topic, holder
}

func (w *outboxWorld) awaitLease(topic string, holder int) {
	w.t.Helper()
	w.await("the other relay takes "+topic+" over", `SELECT EXISTS (`+leasedSQL+`)`, topic, fmt.Sprint(w.relays[holder].pid()))
}

// killRelay also ends the relay's leases, which saves time. pauseRelayBeyondLease lets them expire.
func (w *outboxWorld) killRelay() func() {
	_, holder := w.leaseHolder()
	killed := w.relays[holder]
	killed.kill()
	w.exec(`UPDATE oncemq_outbox_topics SET lease_until = NULL WHERE split_part(lease_owner, ':', 2) = $1`, fmt.Sprint(killed.pid()))

	return func() {
		w.relays[holder] = w.startRelay("")
		w.happened[relayKilled]++
	}
}

func (w *outboxWorld) pause(relay int) {
	w.relays[relay].signal(syscall.SIGSTOP)
	noError(w.t, brokerproc.AwaitStopped(w.relays[relay].pid()))
}

func (w *outboxWorld) pauseRelay() func() {
	_, holder := w.leaseHolder()
	w.pause(holder)

	return func() {
		w.relays[holder].signal(syscall.SIGCONT)
		w.happened[relayPaused]++
	}
}

// pauseRelayBeyondLease wakes the relay after the other one has sent its rows and later ones.
func (w *outboxWorld) pauseRelayBeyondLease() func() {
	topic, holder := w.leaseHolder()
	w.pause(holder)

	return func() {
		w.awaitLease(topic, 1-holder)
		w.awaitProgress()
		w.relays[holder].signal(syscall.SIGCONT)
		w.happened[relayOutlasted]++
	}
}

// takeLease gives a topic's lease to a new relay, as a jump of the database's clock can. Both
// relays then send the same rows until the first one checks its lease.
func (w *outboxWorld) takeLease() func() {
	topic, holder := w.leaseHolder()
	w.relays[1-holder].stop()

	// The pause keeps the holder from renewing the lease first.
	w.pause(holder)
	w.exec(`UPDATE oncemq_outbox_topics SET lease_until = NULL WHERE topic = $1`, topic)
	w.relays[1-holder] = w.startRelay("")
	w.awaitLease(topic, 1-holder)
	w.relays[holder].signal(syscall.SIGCONT)

	return func() { w.happened[leaseTakenAway]++ }
}

func (w *outboxWorld) killLeader() func() {
	node := leaderOf(w.t, w.cluster, rawclient.Topic{Name: outboxTopics[rand.N(len(outboxTopics))]})
	noError(w.t, w.cluster.Node(node).Kill())

	return func() {
		noError(w.t, w.cluster.Start(node))
		awaitNodes(w.t, w.cluster)
		w.happened[leaderKilled]++
	}
}

func (w *outboxWorld) killDatabase() func() {
	noError(w.t, w.database.Kill())

	return func() {
		noError(w.t, w.database.Restart(w.t.Context()))
		w.conn = pgtest.Connect(w.t, w.url)
		w.happened[databaseCrashed]++
	}
}
