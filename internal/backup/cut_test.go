package backup

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// ledger is a node whose transactions each write one record to both partitions of "orders".
type ledger struct {
	*testNode
	mu       sync.Mutex
	producer *kgo.Client
	written  int
	// beforePause, if set, runs before each PauseCommits.
	beforePause func()
	// afterResume, if set, runs after each ResumeCommits, and may fail it.
	afterResume func() error
}

func startLedger(t *testing.T) *ledger {
	l := &ledger{testNode: startNode(t, memfs.New())}
	l.create("orders", 2)
	altered, err := l.admin.AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: "transactions.enable", Value: new("true")}})
	noError(t, err)
	noError(t, altered[0].Err)
	l.producer = l.newProducer("billing")
	l.transact()
	// The other coordinators may still be loading, and the runs of these tests retry without a delay.
	for deadline := time.Now().Add(time.Minute); ; {
		pause, err := l.PauseCommits(t.Context())
		if err == nil {
			err = l.ResumeCommits(t.Context(), pause)
		}
		if err == nil || time.Now().After(deadline) {
			noError(t, err)
			return l
		}
		<-time.After(time.Millisecond)
	}
}

func (l *ledger) newProducer(id string) *kgo.Client {
	p, err := kgo.NewClient(kgo.SeedBrokers(l.Addr()), kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	noError(l.t, err)
	l.t.Cleanup(p.Close)
	return p
}

func (l *ledger) begin(p *kgo.Client) error {
	l.written++
	value := []byte(strconv.Itoa(l.written))
	return errors.Join(p.BeginTransaction(),
		p.ProduceSync(l.t.Context(), &kgo.Record{Topic: "orders", Value: value}, &kgo.Record{Topic: "orders", Partition: 1, Value: value}).FirstErr())
}

// transact commits a transaction. It is safe for concurrent use.
func (l *ledger) transact() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := errors.Join(l.begin(l.producer), l.producer.EndTransaction(l.t.Context(), kgo.TryCommit)); err != nil {
		l.t.Error(err)
	}
}

func (l *ledger) PauseCommits(ctx context.Context) (adminapi.Pause, error) {
	if l.beforePause != nil {
		l.beforePause()
	}
	return l.testNode.PauseCommits(ctx)
}

func (l *ledger) ResumeCommits(ctx context.Context, p adminapi.Pause) error {
	err := l.testNode.ResumeCommits(ctx, p)
	if err == nil && l.afterResume != nil {
		err = l.afterResume()
	}
	return err
}

func (l *ledger) run(to *memfs.FS, skipUnavailable bool) (Summary, error) {
	o := l.options(to)
	o.Source, o.SkipUnavailable = l, skipUnavailable
	return Run(l.t.Context(), o)
}

// committedBatches waits until no transaction is open, and counts the committed batches of each
// partition of "orders".
func (n *testNode) committedBatches() (counts [2]int) {
	topic, _ := n.Node().Topics().ByName("orders")
	for i := range counts {
		p, _ := n.Node().Partition(topic.ID, int32(i))
		for p.Status().OpenTransactions > 0 {
			<-time.After(time.Millisecond)
		}
		for s, at := p.Status(), p.Status().LogStart; at < s.HighWatermark; {
			b, aborted, err := p.Stable().Read(nil, at, 1, true)
			noError(n.t, err)
			h, _ := batch.ParseHeader(b)
			if at = h.NextOffset(); !h.Control() && len(aborted) == 0 {
				counts[i]++
			}
		}
	}
	return counts
}

func TestTransactionsAreWholeInEveryRun(t *testing.T) {
	l, to := startLedger(t), memfs.New()
	noError(t, l.begin(l.newProducer("left open")))
	l.beforeRead = func(adminapi.ReadLogArguments) error { l.transact(); return nil }
	var atCut int
	l.afterResume = func() error {
		atCut = l.written - 1
		l.transact()
		return nil
	}
	for range 2 {
		s, err := l.run(to, false)
		noError(t, err)
		if s.TornTransactions || s.Topics != 1 || slices.ContainsFunc(s.Partitions, func(p Partition) bool { return p.Stale }) {
			t.Errorf("summary = %+v, want one topic that is whole and current", s)
		}
		restored, _ := startRestored(t, to)
		if got := restored.committedBatches(); got != [2]int{atCut, atCut} || atCut < 2 {
			t.Errorf("the restored partitions have %v committed transactions, want %d each", got, atCut)
		}
	}
}

func TestCutIsRepeatedAfterRetentionOvertakesIt(t *testing.T) {
	l, to := startLedger(t), memfs.New()
	l.beforePause = sync.OnceFunc(l.transact) // so that the first cut is ahead of the copies
	cuts := 0
	l.afterResume = func() error {
		if cuts++; cuts == 1 {
			l.produce("orders", 40)
			l.trim(40, 16)
		}
		return nil
	}
	_, err := l.run(to, false)
	if noError(t, err); cuts != 2 {
		t.Errorf("%d cuts, want 2", cuts)
	}
	restored, _ := startRestored(t, to)
	if got, want := restored.committedBatches(), l.committedBatches(); got != want {
		t.Errorf("restored batches = %v, want %v", got, want)
	}
}

func TestRunWithoutACutFailsOrSaysSo(t *testing.T) {
	l, to := startLedger(t), memfs.New()
	cuts := 0
	l.afterResume = func() error {
		cuts++
		return errors.New("the pause has lapsed")
	}
	if _, err := l.run(to, false); !errors.Is(err, ErrUnavailable) || cuts != cutAttempts {
		t.Fatalf("error %v after %d cuts, want ErrUnavailable after %d", err, cuts, cutAttempts)
	}
	s, err := l.run(to, true)
	noError(t, err)
	r, err := restore(t, to, nil)
	if noError(t, err); !s.TornTransactions || !r.Backup.TornTransactions {
		t.Errorf("torn transactions: backup %t, restore %t; want both", s.TornTransactions, r.Backup.TornTransactions)
	}
	l.afterResume = nil
	if s, err = l.run(to, true); err != nil || s.TornTransactions {
		t.Errorf("next run: torn transactions %t, error %v", s.TornTransactions, err)
	}
}
