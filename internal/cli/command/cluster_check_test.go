package command

import (
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func TestClusterCheckUsage(test *testing.T) {
	t := mirrorTest{test}
	t.want("cluster check --skip replicas,minisr", exitUsage, `--skip: unknown check "minisr": must be one of .*min-insync`)
	t.want("cluster check --payment-topics (", exitUsage, "invalid pattern for payment topics")
	t.want("cluster check --payment-topics=", exitUsage, "a regular expression is required")
	t.want("cluster check --limit 0", exitUsage, "must be at least 1")

	cmd, _, err := rootCommand(nil).Find(words("cluster check"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range checklist.Names() {
		if !strings.Contains(cmd.Long, "\n  "+name+"  ") {
			t.Errorf("the help does not describe the check %s", name)
		}
	}
}

func TestClusterCheckPassesTheDefaultsAndNamesRetention(test *testing.T) {
	t := mirrorTest{test}
	at := " -b " + brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	check := "cluster check --payment-topics payments --skip replicas,security"
	t.want("topic create payments --idempotency-keys"+at, 0)
	t.want("topic create jobs"+at, 0)
	t.want("group create workers --share --topic jobs"+at, 0)
	t.want(check+at, 0)
	t.want(check+",auto-create"+at, 0) // a check that no longer exists

	t.want("topic create logs --config retention.ms=7d"+at, 0)
	t.want("topic alter payments --config retention.ms=7d --yes"+at, 0)
	t.want("topic alter jobs --config retention.ms=7d --yes"+at, 0)
	t.want(check+at, exitFailure, "topic payments: retention.ms is 604800000", "topic alter jobs --config retention.ms=-1", "!logs")
}

func TestClusterCheckSelectsTopics(test *testing.T) {
	t := mirrorTest{test}
	at := " -b " + brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	check := "cluster check --skip replicas,security" + at
	t.want("topic create payments --idempotency-keys --config dedup.conflict=dead-letter"+at, 0)
	for _, topic := range []string{"logs-1", "logs-2", "logs-3"} {
		t.want("topic create "+topic+at, 0)
		t.want("produce -X enable.idempotence=false "+topic+at+" < a\n", 0)
	}
	t.want("group reset \x1b[2Jreaders --share --topic logs-1 --to beginning --execute"+at, 0)
	t.want("group alter \x1b[2Jreaders --config share.delivery.count.limit=5 --yes"+at, 0)

	t.want(check+" --limit 2", exitFailure, `topic logs-2: .*\n  and 1 more; `, `\nidempotence +3 findings +3 topics without keys\n`,
		`\npayment-keys +skipped `, `\nsecurity +skipped +on request\n`, `\n    oncemq group create '\\x1b\[2Jreaders' `, "!\x1b", "oncemq: 4 findings; ")
	t.want(check+" --limit 2 --json", exitFailure, `"name":"logs-3"`)
	t.want(check+" --exclude-topics logs-.*", 0, "Skipped 3 topics because", `\ndead-letters +ok +0 share groups\n`)
	t.want(check+" --topics payments", 0, "Skipped 5 topics because") // with two internal ones
	t.want(check+" --topics payments --payment-topics logs-2", exitFailure, "topic logs-2: dedup.by is none", "!logs-1")
	t.want(check+" --topics payment", exitFailure, `Not checked: "payment" matches no topic`, `\nmissing-keys +not checked `)
	t.want(check+" --topics payments --payment-topics payment", exitFailure, "Affects: payment-keys\n", "1 check could not be completed")
}

func TestClusterCheckNamesMissingRights(test *testing.T) {
	t := mirrorTest{test}
	site := t.startSecuredSite("site")
	check := "cluster check --skip replicas -F " + site.copier
	allow := func(flags string) { t.want("acl allow site-copier "+flags+site.admin, 0) }
	t.want("topic create payments -p 2 --idempotency-keys --config dedup.missing=reject --config producer.sequence.reuse=reject"+site.admin, 0)
	t.want("topic create receipts -p 3 --config producer.sequence.reuse=reject"+site.admin, 0)
	t.want("produce receipts"+site.admin+" < a\n", 0)
	t.want("group create workers --share --topic payments"+site.admin, 0)

	t.want(check, exitFailure, "needs DESCRIBE on the cluster", "! ok ", "!receipts")

	// The topics and the group exist, but the user would not notice.
	allow("--operation describe,describe_configs --cluster --topic payments")
	t.want(check, exitFailure, `the topics of 6 partitions: not authorized`, `\nmissing-keys +not checked `, `\nsecurity +ok `, "!receipts",
		"group workers: not authorized: this needs DESCRIBE_CONFIGS on the group")
	t.want(check+" --skip dead-letters,earlier-defaults --topics payments --payment-topics payments", 0)
	t.want(check+" --skip dead-letters --topics pay.*", exitFailure, "the topics of 6 partitions")

	allow("--operation describe --topic *")
	t.want(check, exitFailure, "topic dlq.workers and 2 more: not authorized: this needs DESCRIBE_CONFIGS on the topic", "!the topics of")

	// These are the rights that the help names. None of them shows the topic of the conflicts.
	allow("--operation describe,describe_configs --cluster --topic * --group *")
	t.want(check, exitFailure, "topic receipts: not authorized: this needs READ on the topic\n  Affects: idempotence\n", "1 check could not")
	t.want(check+" --skip idempotence", 0)
	allow("--operation read --topic receipts")
	t.want(check, 0)
}

func TestClusterCheckFindsUnfinalizedUpgrade(test *testing.T) {
	t := mirrorTest{test}
	at := " -b " + brokertest.Start(t, 1, smallInternalTopics, func(_ int, cfg *broker.Config) { cfg.OldestVersion = true }).Addr(1)

	t.want("cluster check"+at, exitFailure, `its version is 5, .*\n    oncemq cluster finalize`+regexp.QuoteMeta(at), "!Not checked")
	t.want("topic create old"+at, 0)

	t.want("cluster finalize --yes"+at, 0)
	t.want("topic create new"+at, 0)
	t.want("cluster check"+at, exitFailure, `\ncluster-version +ok `, `\nearlier-defaults +1 finding `,
		"topic old: it keeps producer.sequence.reuse=acknowledge\n    oncemq topic alter old --config producer.sequence.reuse=reject")
	t.want("topic alter old --config producer.sequence.reuse=reject"+at, 0)
	t.want("cluster check"+at, exitFailure, `\nearlier-defaults +ok `)
}

func TestClusterCheckPassesNothingOnKafka(t *testing.T) {
	stdout, _, failure := newFakeCluster().run(t, words("cluster check"))
	if err := matchAll("output", stdout+failure, "Not checked: the broker is not OnceMQ", "! ok ", "14 checks could not be completed"); err != nil {
		t.Error(err)
	}
}
