package command

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func TestCommandsShowWhatPromotedTopicsRemember(test *testing.T) {
	t := mirrorTest{test}
	old := brokertest.Start(t, 1, smallInternalTopics)
	from, to := " --from "+old.Addr(1), " -b "+brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.want("topic create a --idempotency-keys -b "+old.Addr(1), 0)
	t.want("topic create b -b "+old.Addr(1), 0)
	copier := t.startCopier(from + to)
	t.await("mirror status"+to, 0, `\na .* ok\nb .* ok\n`, "!PROMOTED")

	const planned, forced = `\na +\S+ +20\S+Z +20\S+Z +planned\n`, `\nb +\S+ +20\S+Z +20\S+Z +forced\n`
	t.want("mirror promote --topics a"+from+to, 0, "promoted 1 topic")
	copier.stop()
	copier = t.startCopier("--topics b" + from + to)
	t.await("mirror status"+to, 0, `\nb .* ok\nPROMOTED TOPIC`, planned)
	t.want("mirror status --topics b"+to, 0, "!PROMOTED")
	t.want("mirror status --json"+to, 0, `^\{"topic":"b",.*\n$`)
	t.want("mirror promote --topics a"+from+to, exitFailure, planned, "already promoted: 1 topic")
	copier.stop()

	t.want("mirror promote --force --yes"+to, 0, "promoted 1 topic")
	t.want("mirror promote --force --yes"+to, exitFailure, planned, forced, "no mirror is selected; already promoted: 2 topics")
	t.want("mirror status"+to, exitFailure, planned, forced, "no selected topic is a mirror")
	t.want("topic describe b"+to, 0, `\npromoted at 20\S+Z \(forced\); last checkpoint: 20\S+Z\n`, "!keys at the promotion")
	t.want("topic describe a"+to, 0, `\nidempotency keys at the promotion: complete\n`)
	t.want("topic describe a --json"+to, 0, `"promotion":\{"source_cluster_id":"\S+","source_topic_id":"\S{22}","time":"20\S+","checkpoint":"20\S+","forced":false,"keys_complete":true\}`)
}
