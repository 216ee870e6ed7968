package broker_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const movingID = "bookkeeper"

// oldProducer keeps its epoch and one connection to each node, and never retries, like kafkajs.
type oldProducer struct {
	*pipeCluster
	conns     map[int]*rawclient.Client
	id        int64
	epoch     int16
	preferred int    // the first coordinator
	settle    func() // lets virtual time pass
}

// withOldProducer runs a test once a producer has its ID.
func withOldProducer(t *testing.T, test func(*oldProducer)) {
	synctest.Test(t, func(t *testing.T) {
		c := startOnPipes(t, 3, brokertest.Settings("wal.bytes=0", "transactions.enable=true",
			"transaction.state.log.num.partitions=1", "auto.leader.rebalance.enable=false"))
		p := &oldProducer{pipeCluster: c, conns: map[int]*rawclient.Client{}}
		p.settle = func() { time.Sleep(10 * time.Second) }
		if _, err := p.conn(1).CreateReplicatedTopic("ledger", 1, 3, nil); err != nil {
			t.Fatal(err)
		}
		p.preferred = p.awaitCoordinator()

		req := &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: new(movingID), TransactionTimeoutMillis: 600_000}
		resp, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](p.conn(p.preferred), req)
		if err != nil || resp.ErrorCode != 0 {
			t.Fatalf("InitProducerId = %+v, %v", resp, err)
		}
		p.id = resp.ProducerID
		p.epoch = resp.ProducerEpoch
		test(p)
	})
}

func (p *oldProducer) conn(node int) *rawclient.Client {
	if p.conns[node] == nil {
		conn := rawclient.New(p.connect(node), rawclient.Options{Timeout: time.Minute})
		p.t.Cleanup(func() { _ = conn.Close() })
		p.conns[node] = conn
	}
	return p.conns[node]
}

func (p *oldProducer) lookUp(conn *rawclient.Client, version int16, id string) (node int) {
	req := &kmsg.FindCoordinatorRequest{Version: version, CoordinatorType: 1, CoordinatorKey: id}
	resp, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](conn, req)
	if err != nil {
		p.t.Fatal(err)
	}
	return int(resp.NodeID)
}

// awaitCoordinator lets the cluster settle, and asks for the coordinator on a connection of its own.
func (p *oldProducer) awaitCoordinator() (node int) {
	conn := rawclient.New(p.connect(1), rawclient.Options{Timeout: time.Minute})
	defer conn.Close()

	p.lookUp(conn, 2, movingID) // the first lookup creates the topic
	p.settle()
	return p.lookUp(conn, 2, movingID)
}

// restart restarts a node, and returns the coordinator afterward.
func (p *oldProducer) restart(node int) (coordinator int) {
	p.Restart(node)
	delete(p.conns, node)
	return p.awaitCoordinator()
}

// moveBack makes the first coordinator the leader again.
func (p *oldProducer) moveBack() {
	err := p.conn(1).ElectPreferredLeader(rawclient.Topic{Name: metadata.TransactionsTopic}, 0)
	if got := p.awaitCoordinator(); err != nil || got != p.preferred {
		p.t.Fatalf("coordinator after the election = %d, %v, want %d", got, err, p.preferred)
	}
}

func (p *oldProducer) begin(node int) {
	p.t.Helper()
	req := &kmsg.AddPartitionsToTxnRequest{
		Version: 1, TransactionalID: movingID, ProducerID: p.id, ProducerEpoch: p.epoch,
		Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "ledger", Partitions: []int32{0}}},
	}
	resp, err := rawclient.Roundtrip[*kmsg.AddPartitionsToTxnResponse](p.conn(node), req)
	if err != nil || resp.Topics[0].Partitions[0].ErrorCode != 0 {
		p.t.Fatalf("AddPartitionsToTxn on node %d = %+v, %v", node, resp, err)
	}
}

func (p *oldProducer) commit(node int) error {
	req := &kmsg.EndTxnRequest{Version: 1, TransactionalID: movingID, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: true}
	resp, err := rawclient.Roundtrip[*kmsg.EndTxnResponse](p.conn(node), req)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (p *oldProducer) mustCommit(node int) {
	p.t.Helper()
	if err := p.commit(node); err != nil {
		p.t.Fatalf("EndTxn on node %d: %v", node, err)
	}
}

// beginSecond commits a transaction and begins another one, with a connection to every node.
func (p *oldProducer) beginSecond(coordinator int) {
	p.t.Helper()
	for node := 1; node <= 3; node++ {
		if _, err := p.conn(node).Metadata("ledger"); err != nil {
			p.t.Fatal(err)
		}
	}

	p.begin(coordinator)
	p.mustCommit(coordinator)
	p.begin(coordinator)
}

func TestNewProducerCommitsOnItsOpenConnectionToTheNextCoordinator(t *testing.T) {
	withOldProducer(t, func(p *oldProducer) {
		p.beginSecond(p.preferred)

		next := p.restart(p.preferred)
		if next == p.preferred {
			p.t.Fatal("the coordinator has not moved")
		}
		p.mustCommit(next)
	})
}

// The coordinator moves away and back three times, so that some node takes over twice.
func TestProducerWithLookupsCommitsAcrossEveryMove(t *testing.T) {
	withOldProducer(t, func(p *oldProducer) {
		prepare := func(coordinator int) {
			for node := 1; node <= 3; node++ {
				p.lookUp(p.conn(node), 2, movingID)
			}
			p.beginSecond(coordinator)
		}

		for range 3 {
			prepare(p.preferred)
			next := p.restart(p.preferred)
			p.mustCommit(next)

			prepare(next)
			p.moveBack()
			p.mustCommit(p.preferred)
		}
	})
}

// The producer still takes a restarted node for its coordinator, and its EndTxn is delayed there until
// the node leads again. By then the producer has begun its next transaction elsewhere.
func TestDelayedEndTxnDoesNotCommitAfterTheCoordinatorReturns(t *testing.T) {
	for name, before := range map[string]func(*oldProducer){
		"no lookup":            func(*oldProducer) {},
		"lookup of another ID": func(p *oldProducer) { p.lookUp(p.conn(p.preferred), 2, "other") },
		"lookup of a client that retries": func(p *oldProducer) {
			p.lookUp(p.conn(p.preferred), 3, movingID)
		},
		"lookup on another connection": func(p *oldProducer) {
			p.lookUp(p.conn(p.preferred%3+1), 2, movingID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withOldProducer(t, func(p *oldProducer) {
				next := p.restart(p.preferred)
				before(p)
				p.beginSecond(next)
				p.moveBack()

				if err := p.commit(p.preferred); !errors.Is(err, io.EOF) {
					p.t.Fatalf("delayed EndTxn = %v, want a closed connection", err)
				}

				req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{movingID}}
				delete(p.conns, p.preferred)
				resp, err := rawclient.Roundtrip[*kmsg.DescribeTransactionsResponse](p.conn(p.preferred), req)
				if err != nil || resp.TransactionStates[0].State != "Ongoing" {
					p.t.Fatalf("DescribeTransactions = %+v, %v, want an ongoing transaction", resp, err)
				}
				p.mustCommit(p.preferred)
			})
		})
	}
}
