//go:build integration

package command

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// wantOffline is want for a command that takes no brokers.
func (q queueTest) wantOffline(line string, code int, patterns ...string) {
	q.Helper()
	var out watchedWriter
	root := rootCommand(nil)
	root.SetErr(&out)
	ctx := cmdutil.WithEnv(q.Context(), cmdutil.Env{Out: &out, Err: &out, Now: time.Now})

	if got := execute(ctx, root, strings.Fields(line)); got != code {
		q.Fatalf("%s: exit code %d, want %d:\n%s", line, got, code, &out)
	}
	if err := matchAll(line, out.String(), patterns...); err != nil {
		q.Fatal(err)
	}
}

func TestBackupKeepsADeletedTopicUntilItIsPruned(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		const listed = `t@\S{22}: 1 partition, 3 records, .*, offsets of 1 group, as of `
		dir := q.TempDir()
		q.newQueue(3)
		q.want("backup "+dir, 0, "!deleted")
		q.want("topic delete t", 0)
		q.wantOffline("backup prune "+dir+" t --yes", exitFailure, "no such deleted topic", "run `oncemq backup` first")

		q.want("topic create t", 0)
		q.pause(time.Second)
		q.want("backup "+dir, 0, "The backup keeps them", listed)
		q.wantOffline("restore "+dir+" --data "+q.TempDir(), 0, "leaves out these deleted topics", listed)
		q.wantOffline("restore "+dir+" --dry-run --undelete t", exitFailure, "already exists", "NAME=NEW_NAME")
		q.wantOffline("restore "+dir+" --dry-run --undelete t=", exitUsage, "invalid value")
		q.wantOffline("restore "+dir+" --data "+q.TempDir()+" --undelete t=old", 0, "2 topics", "brings back", " as old: 1 partition", "!leaves out",
			`old/0: copied as of \S+; any records from offset 3 on are not in the backup`, "!are missing", "!read-only")

		q.wantOffline("backup prune "+dir, exitUsage, "either a topic or --older-than")
		q.wantOffline("backup prune "+dir+" --older-than 30 --yes", exitUsage, "with a unit")
		q.wantOffline("backup prune "+dir+" t", exitFailure, "to be removed: "+listed, "pass --yes")
		q.wantOffline("backup prune "+dir+" t --dry-run", 0, "would remove 1 deleted topic", listed)
		q.wantOffline("backup prune "+dir+" --older-than 1m --yes", 0, "removed 0 deleted topics", "keeps these", listed)

		q.pause(2 * time.Minute)
		q.wantOffline("backup prune "+dir+" --older-than 1m --yes", 0, "removed 1 deleted topic", listed, "!keeps these")
		q.want("backup "+dir, 0, "!deleted")
	})
}

// A user who cannot see every topic must not get a backup that takes the others for deleted.
func TestBackupFailsForAUserWithFewerRights(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		dir := q.TempDir()
		q.want("backup "+dir, 0)
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl mode enforce", 0)

		q.want("backup "+dir, exitFailure, "access denied")
		q.wantOffline("restore "+dir+" --dry-run", 0, "1 topic", "!deleted")
	})
}
