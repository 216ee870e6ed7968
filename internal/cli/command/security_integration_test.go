//go:build integration

package command

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func TestUserAndACLCommandsWorkWithApacheKafka(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	kafka := apachekafka.StartForTest(t, "",
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS",
		"transaction.state.log.num.partitions=1", "transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1",
	)
	var out strings.Builder
	run := func(line string) error {
		env := cmdutil.Env{In: strings.NewReader("p"), Out: &out, Err: &out, Now: time.Now}
		return runIn(ctx, env, line, "-b", kafka)
	}
	const acls = " app --consume --group g"
	// Kafka's brokers apply a change after the controller has acknowledged it.
	expectListed := func(change error, want ...string) {
		t.Helper()
		for out.Reset(); change == nil && (!strings.Contains(out.String(), want[0]) || !strings.Contains(out.String(), want[1])); {
			out.Reset()
			if change = run("user list"); change == nil {
				change = run("acl list --permission allow" + acls)
			}
		}
		if change != nil {
			t.Fatalf("%v; listed %q, want %q", change, out.String(), want)
		}
	}
	const both = "SCRAM-SHA-256,SCRAM-SHA-512"
	expectListed(run("user create app"), both, "no ACLs")
	expectListed(run("user password app"), both, "no ACLs")
	expectListed(run("acl allow"+acls), both, "User:app")
	expectListed(run("acl delete --permission allow --yes"+acls), both, "no ACLs")
	expectListed(run("user delete app"), "no users", "no ACLs")

	// Kafka skips OnceMQ's tagged fields.
	if err := run("topic create t -p 1 --replication-factor 1"); err != nil {
		t.Fatal(err)
	}
	var err error
	for !strings.Contains(out.String(), `"end_offset":0`) && ctx.Err() == nil {
		out.Reset()
		err = run("topic describe t --json")
	}
	if text := out.String(); !strings.Contains(text, `"end_offset":0`) || strings.Contains(text, "dedup") {
		t.Errorf("described topic = %q, %v; want its offsets and no idempotency keys", text, err)
	}
	checkMirrorCommandsWithKafka(mirrorTest{t}, kafka)
}

// checkMirrorCommandsWithKafka runs the commands that depend on how Kafka lists its settings, users,
// transactional IDs, ACLs and quotas. Kafka has the topic t.
func checkMirrorCommandsWithKafka(t mirrorTest, kafka string) {
	at := " -b " + kafka
	t.want("topic describe t"+at, 0, "!mirror")
	t.want("mirror status"+at, exitFailure, "no selected topic is a mirror")
	t.want("mirror check --from "+kafka, 0, "examined 1 topic", "no producer has used transactions")
	t.want("topic describe __consumer_offsets __transaction_state"+at, exitFailure, "!PARTITION") // the check has created neither

	t.want("produce t"+at+" < a", 0)
	t.want("user create app"+at+" < p", 0)
	t.want("acl allow app --produce --topic t"+at, 0)
	t.want("quota set --user app producer_byte_rate=1000"+at, 0)
	producer, _ := newClient(t.T, kgo.SeedBrokers(kafka), kgo.TransactionalID("payer"))
	if _, _, err := producer.ProducerID(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.await("mirror check --from "+kafka, 0, "action +transactions: .*\n +payer\n", "action +users: .*\n +app\n", "batches read: 1")

	to := " -b " + brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.want("acl mode audit"+to, 0)
	t.startCopier("--acls --from " + kafka + to)
	t.await("mirror status"+to, 0)
	t.await("acl list"+to, 0, "User:app")
	t.await("quota list"+to, 0, "1000")
}
