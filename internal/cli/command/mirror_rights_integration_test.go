//go:build integration

package command

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

// Kafka hides the value of allow.everyone.if.no.acl.found, and has other group configs than OnceMQ.
func TestRightsAndGroupConfigsMoveFromAnOpenApacheKafka(t *testing.T) {
	kafka := apachekafka.StartForTest(t, "",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found=true",
		"offsets.topic.num.partitions=1", "group.share.max.record.lock.duration.ms=120000",
	)

	moveFromOpenKafka(mirrorTest{t}, kafka)
}

func moveFromOpenKafka(t mirrorTest, kafka string) {
	old, standby := " -b "+kafka, t.startSecuredSite("new")
	clusters := " --from " + kafka + " -F " + standby.copier
	t.want("acl allow new-copier --operation alter,alter_configs --cluster"+standby.admin, 0)
	t.want("acl allow new-copier --operation all --topic *"+standby.admin, 0)
	t.want("acl allow new-copier --operation read,delete,alter_configs --group *"+standby.admin, 0)

	t.want("topic create payments -p 1 --replication-factor 1"+old, 0)
	t.want("group alter jobs --config share.auto.offset.reset=earliest --config share.record.lock.duration.ms=120000"+
		" --config streams.num.standby.replicas=1"+old, 0)
	t.want("group alter jobs --config share.retry.backoff.ms=700"+standby.admin, 0)

	copier := t.startCopier("--acls" + clusters)
	defer copier.stop()
	t.await("mirror status"+standby.admin, exitFailure, "topic payments needs no ACL on the source", "group.share.max.record.lock.duration.ms")
	t.want("group config jobs"+standby.admin, 0, `share.auto.offset.reset +earliest`, `share.retry.backoff.ms +700`)

	t.want("acl allow app --produce --topic payments"+standby.admin, 0)
	t.want("group alter jobs --config share.record.lock.duration.ms=60000"+old, 0)
	t.await("mirror status"+standby.admin, 0)

	// Any ACL closes a topic to all others, so the copier needs its own before the denial.
	t.want("acl allow ANONYMOUS --operation read,describe_configs --topic *"+old, 0)
	t.want("acl deny * --operation write --topic *"+old, 0)
	t.want("mirror promote"+clusters, 0, "promoted 1 topic\n")
}
