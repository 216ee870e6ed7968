package command

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// payments returns records with the idempotency keys from to before to. Their date is long past.
func payments(topic string, from, to int) (records []*kgo.Record) {
	for i := from; i < to; i++ {
		id := fmt.Appendf(nil, "payment-%d", i)
		records = append(records, &kgo.Record{
			Topic: topic, Value: id, Timestamp: time.Now().AddDate(0, -2, 0),
			Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: id}},
		})
	}
	return records
}

func (x transactionTest) pay(topic string, from, to int) {
	x.Helper()
	client, _ := newClient(x.T, kgo.SeedBrokers(x.addr), kgo.AllowAutoTopicCreation())
	x.must(client.ProduceSync(x.Context(), payments(topic, from, to)...).FirstErr())
}

func (x transactionTest) wantCommitted(topic string, want int) {
	x.Helper()
	if got := strings.Count(runAt(x.T, x.addr, "consume -e "+topic).out, "payment-"); got != want {
		x.Errorf("topic %s has %d committed payments, want %d", topic, got, want)
	}
}

func TestAlterReturnsWhenEarlierRecordsAreProtected(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		const count = 20_000 // for several steps
		x := transactionTest{t, addr}
		x.pay("t", 0, count)

		x.want("topic alter t --idempotency-keys --partitions 3", 0, "altered topic t")
		x.pay("t", 0, count+1)
		x.wantCommitted("t", count+1)
	})
}

// The open transaction holds the learning up, here until after a restart.
func TestUnfinishedLearningIsShownAndSurvivesARestart(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	const unfinished = "still learning the idempotency keys of up to 5 records.*partitions: 0\n"
	settings := []string{"transactions.enable=true", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"}

	withBroker(t, dir, func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.pay("t", 0, 3)
		billing := x.producer("billing")
		x.must(billing.BeginTransaction())
		x.must(billing.ProduceSync(t.Context(), payments("t", 3, 5)...).FirstErr())

		// Any client can turn the keys on.
		altered, err := kadm.NewClient(billing).AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "dedup.by", Value: new("header")}}, "t")
		x.must(err)
		x.must(altered[0].Err)
		x.want("topic describe t", 0, unfinished)
		x.want("topic describe t --json", 0, `"unread_offsets":5`)

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		terminal := &interrupter{at: "up to 5 records left to read", interrupt: cancel}
		err = runIn(ctx, cmdutil.Env{Out: io.Discard, Err: terminal, ErrTerminal: true, Now: time.Now}, "topic alter t --idempotency-keys", "-b", addr)
		if exitCode(err) != exitInterrupted || !strings.Contains(err.Error(), "goes on learning") {
			t.Errorf("interrupted wait: error %v, stderr %q", err, terminal.shown.String())
		}
	}, settings...)

	withBroker(t, dir, func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.want("topic describe t", 0, unfinished)

		_, _, err := x.producer("billing").ProducerID(t.Context()) // aborts its predecessor's transaction
		x.must(err)
		x.want("topic alter t --idempotency-keys", 0, "altered topic t")
		if got := runAt(t, addr, "topic describe t"); strings.Contains(got.out, "learning") {
			t.Errorf("topic describe after the wait = %+v", got)
		}

		x.pay("t", 0, 5)
		x.wantCommitted("t", 5)
	}, settings...)
}
