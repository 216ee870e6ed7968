//go:build integration

package e2e

import (
	"fmt"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The restored cluster has the old address and a new ID, and the relay runs all the time.
func TestOutboxResendAfterRestore(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	s := newShop(t, b.Addr())
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")
	s.expect(exitFailure, "oncemq outbox resend --since -1h --yes", "the outbox has sent no rows")

	relay := s.startRelay("")
	s.pay("payments", "a", "b")
	s.awaitRows("a=sent b=sent")
	s.expect(0, "oncemq backup saved")
	s.pay("payments", "c", "d")
	s.awaitRows("a=sent b=sent c=sent d=sent")

	// The relay may still have its permit for the old cluster when it finds this row.
	noError(t, b.Kill())
	s.pay("payments", "e")
	restored := b.Config()
	var clusterID string
	restored.Data, clusterID = restoreBackup(t, s.dir+"/saved")
	ownBroker(t, restored)

	const needsOperator = `topic_needs_operator{topic="payments"}`
	relay.awaitMetrics(map[string]float64{needsOperator: 1})
	s.expect(exitFailure, "oncemq outbox status", "the topic may lack sent rows", "the topic is in cluster "+clusterID, "`oncemq outbox resend`")

	before := s.rows()
	s.expect(0, "oncemq outbox resend --since -1h --dry-run", "payments  4  ", "-> "+clusterID)
	s.expect(exitFailure, "oncemq outbox resend --since -1h", "nothing was changed", "--yes")
	s.expect(exitFailure, "oncemq outbox resend --since 2999-01-01 --yes", "is in the future")
	s.expect(exitFailure, "oncemq outbox resend --since -1h --topic payments --topic other --yes", "has sent no rows to topic other")
	s.wantRows(before)
	s.expect(exitFailure, "oncemq outbox status --json", `"needs_resend":true`)
	s.wantRecords("payments", "a b")

	for _, rows := range []int{4, 5} {
		s.expect(0, "oncemq outbox resend --since -1h --yes", fmt.Sprintf("payments: made %d rows pending", rows))
		s.awaitRows("a=sent b=sent c=sent d=sent e=sent")
		s.wantRecords("payments", "a b c d e")
	}
	s.expect(0, "oncemq outbox status --json", `"cluster_id":"`+clusterID+`"`)
	relay.awaitMetrics(map[string]float64{needsOperator: 0})
}

// A resend that comes before the first relay on a promoted standby must not cancel what that relay
// would have sent again.
func TestOutboxResendIncludesRowsOfPromotion(t *testing.T) {
	t.Parallel()
	source := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	standby := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	s := newShop(t, source.Addr())
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")
	relay := s.startRelay("")
	s.pay("payments", "copied")
	s.awaitRows("copied=sent")

	copier := startCLI(t, standby, "mirror", "run", "--from", source.Addr(), "--json")
	copier.awaitLine(copier.stdout, `"checkpoint":"`)
	copier.interrupt()
	copier.mustExit(0)

	s.pay("payments", "uncopied")
	s.awaitRows("copied=sent uncopied=sent")
	relay.stop()

	s.setenv("ONCEMQ_BOOTSTRAP=" + standby.Addr())
	s.expect(exitFailure, "oncemq outbox resend --since -0s --yes", "the topic is a mirror", "nothing was changed")
	s.expect(0, "oncemq mirror promote --force --yes")
	s.expect(0, "oncemq outbox resend --since -0s --yes", "made 2 rows pending")

	s.startRelay("")
	s.awaitRows("copied=sent uncopied=sent")
	s.wantRecords("payments", "copied uncopied")
	s.expect(0, "oncemq outbox resend --since -0s --yes", "made 0 rows pending")
}

func TestOutboxResendToRecreatedTopic(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	topic, other := freshName(), freshName()
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topic)
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+other)
	s.startRelay("--keep 7d")
	s.pay(topic, "deleted", "early", "old", "recent")
	s.pay(other, "other")
	s.awaitRows("deleted=sent early=sent old=sent recent=sent other=sent")

	s.exec(`UPDATE @outbox SET done_at = now() - interval '8 days' WHERE idempotency_key = 'deleted';
		UPDATE @outbox SET done_at = now() - interval '2 hours' WHERE idempotency_key = 'early';
		UPDATE @outbox SET first_sent_at = now() - interval '1 year' WHERE idempotency_key = 'old'`)
	s.awaitRows("early=sent old=sent recent=sent other=sent")

	s.expect(0, "oncemq topic delete --yes "+topic)
	s.expect(exitFailure, "oncemq outbox resend --since -1h --yes", "the topic does not exist", "nothing was changed")
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topic)
	s.awaitOutput("oncemq outbox status", topic+" .*the topic was created again")
	s.pay(topic, "new")

	resend := "oncemq outbox resend --yes --topic " + topic
	s.expect(0, resend+" --since -1h", "made 2 rows pending", `may have forgotten the keys of 1 row; they will get the outcome "unknown"`)
	s.awaitRows("early=sent old=unknown recent=sent other=sent new=sent")
	s.wantRecords(topic, "recent new")

	s.expect(0, resend+" --since -1h --force", "made 3 rows pending", "may be stored twice")
	s.awaitRows("early=sent old=sent recent=sent other=sent new=sent")
	s.wantRecords(topic, "recent new old")
	s.expect(0, "oncemq outbox status")

	s.expect(0, resend+" --since -9d", "made 4 rows pending", "have been deleted, and cannot be sent again")
	s.awaitRows("early=sent old=sent recent=sent other=sent new=sent")
	s.wantRecords(topic, "recent new old early")

	// Another resend does not confirm the loss.
	s.expect(0, resend+" --since -0s", "made 0 rows pending")
	status := s.expect(exitFailure, "oncemq outbox status", "deleted rows may be missing in the topic")
	s.runAdvisedSQL(status, "Topic .* may lack rows", topic, "")
	s.expect(0, "oncemq outbox status")
}
