package command

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func TestSwitchOverLeavesTheSourceReadOnly(test *testing.T) {
	t := mirrorTest{test}
	old := brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	at, from, to := " -b "+old, " --from "+old, " -b "+brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.want("topic create a"+at, 0)
	t.want("produce a"+at+" < 1\n", 0)
	copier := t.startCopier(from + to)
	t.await("mirror status"+to, 0)
	t.want("mirror cancel --json"+from+to, 0, `\{"writable":\[\],"unsealed":\[\]\}`)

	t.want("mirror promote"+from+to, 0, "promoted 1 topic", "!warning")
	copier.stop()
	t.want("produce a"+at+" < 2\n", exitFailure, `handed over to cluster \S+`)
	t.want("topic trim a --before end --yes"+at, exitFailure, `handed over to cluster \S+`)
	t.want("consume a -e --group billing"+at, exitFailure, "handed over to another cluster")
	t.want("consume a -e"+at, 0, "1\n")
	t.want("topic describe a"+at, 0, `\nread-only: handed over to cluster \S+ at 20\S+Z\n`)
	t.want("topic describe a --json"+at, 0, `"handover":\{"cluster_id":"\S+","time":"20\S+"\}`)

	backup := t.TempDir()
	t.want("backup "+backup+at, 0)
	t.want("restore "+backup+" --data "+t.TempDir(), 0, `restored read-only.*\n  a: handed over to cluster \S+\n`, "mirror cancel --force --from")
	t.want("restore "+backup+" --dry-run --json", 0, `"handed_over_topics":\[\{"topic":"a","cluster_id":"\S+?"\}\]`)

	t.want("mirror cancel"+from+to, exitFailure, "two clusters would accept writes: the mirror of topic a was promoted")
	t.want("mirror cancel --force --yes --topics a,typo"+from, exitFailure, `"typo" in --topics matches no topic`)
	t.want("mirror cancel --force"+from, exitFailure, `\na +\S+ +20\S+Z\n`, "pass --yes")
	t.want("produce a"+at+" < 2\n", exitFailure)

	t.want("mirror cancel --force --yes"+from, 0, "topics made writable on the source: a\n", "without --force")
	t.want("produce a"+at+" < 2\n", 0)
	t.want("topic describe a"+at, 0, "!read-only")
}
