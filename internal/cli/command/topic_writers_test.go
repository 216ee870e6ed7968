package command

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The steps share one broker and build on each other.
func TestAlterAsksBeforeItStopsTransactionalWriters(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		const stops = "stops 1 transactional writer of topic t: billing\n"
		const turnOff = "topic alter t --delete-config dedup.by"
		x := transactionTest{t, addr}
		x.want("topic create t", 0, "created")
		x.want("topic create other", 0, "created")

		// A writer counts during a transaction and between two, whichever flag turns the keys on.
		billing := x.producer("billing")
		x.begin(billing, "a")
		x.want("topic alter t --idempotency-keys", exitFailure, stops+".*pass --yes")
		x.must(billing.EndTransaction(t.Context(), kgo.TryCommit))
		for _, flags := range []string{"--idempotency-keys", "--config dedup.by=header", "--config dedup.by=key -p 2", "--config dedup.by=content"} {
			x.want("topic alter t "+flags, exitFailure, stops+".*pass --yes")
			x.want("topic alter t --dry-run "+flags, 0, stops+"topic t can be altered")
		}
		x.wantAnswer("n\n", exitFailure)
		x.begin(billing, "b") // nothing has stopped it so far
		x.must(billing.EndTransaction(t.Context(), kgo.TryCommit))

		// Changes that stop nobody need no confirmation.
		plain, _ := newClient(t, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("other"))
		x.must(plain.ProduceSync(t.Context(), kgo.StringRecord("c")).FirstErr())
		x.want("topic alter other --idempotency-keys", 0, "note: topic other will reject transactional records.*\naltered")
		x.want("topic alter t --config dedup.by=none", 0, "^altered")
		x.want("topic alter t --config retention.ms=3600000", 0, "^altered")

		x.wantAnswer("y\n", 0)
		x.want("topic alter t --config dedup.by=header", 0, "^altered")
		x.want(turnOff, 0, "altered")
		x.want("topic alter t --config dedup.by=header --yes", 0, stops+"altered")
		x.want(turnOff, 0, "altered")

		x.want("transaction disable", 0, "disabled")
		x.want("topic alter t --config dedup.by=header", 0, "altered")
		x.want(turnOff, 0, "altered")
		x.want("transaction enable", 0, "enabled")

		// Without rights on the transactional ID, only an open transaction is found.
		x.begin(billing, "d")
		x.want("acl mode audit", 0, "")
		x.want("acl allow ANONYMOUS --operation all --cluster", 0, "")
		x.want("acl allow ANONYMOUS --operation alter,alter_configs --topic t", 0, "")
		x.want("acl mode enforce", 0, "")
		x.want("topic alter t --config dedup.by=header --dry-run", 0, "warning: .*checking for its transactional writers failed")
		x.want("acl allow ANONYMOUS --operation read --topic t", 0, "")
		x.want("topic alter t --config dedup.by=header", exitFailure, `stops 1 transactional writer of topic t: producer ID \d+\n.*pass --yes`)
	}, "transactions.enable=true", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
}

// wantAnswer turns idempotency keys on from a terminal, and answers the question.
func (t transactionTest) wantAnswer(answer string, code int) {
	t.Helper()
	env, _, stderr := adminEnv(answer)
	err := runIn(t.Context(), env, "topic alter t --config dedup.by=header", "-b", t.addr)
	if exitCode(err) != code || !strings.Contains(stderr.String(), "Turn idempotency keys on for t? [y/N]") {
		t.Errorf("answer %q: error %v, stderr %q; want a question and exit code %d", answer, err, stderr, code)
	}
}
