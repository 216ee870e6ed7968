//go:build integration

package command

import (
	"testing"
	"time"
)

func TestBackupKeepsADeletedTopicUntilItIsPruned(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		offline := mirrorTest{q.T} // for the commands that take no brokers
		const listed = `t@\S{22}: 1 partition, 3 records, .*, offsets of 1 group, as of `
		dir := q.TempDir()
		q.newQueue(3)
		q.want("backup "+dir, 0, "!deleted")
		q.want("topic delete t", 0)
		offline.want("backup prune "+dir+" t --yes", exitFailure, "no such deleted topic", "run `oncemq backup` first")

		q.want("topic create t", 0)
		q.pause(time.Second)
		q.want("backup "+dir, 0, "The backup keeps them", listed)
		offline.want("restore "+dir+" --data "+q.TempDir(), 0, "leaves out these deleted topics", listed)
		offline.want("restore "+dir+" --dry-run --undelete t", exitFailure, "already exists", "NAME=NEW_NAME")
		offline.want("restore "+dir+" --dry-run --undelete t=", exitUsage, "invalid value")
		offline.want("restore "+dir+" --data "+q.TempDir()+" --undelete t=old", 0, "2 topics", "brings back", " as old: 1 partition", "!leaves out",
			`old/0: copied as of \S+; any records from offset 3 on are not in the backup`, "!are missing", "!read-only")

		offline.want("backup prune "+dir, exitUsage, "either a topic or --older-than")
		offline.want("backup prune "+dir+" --older-than 30 --yes", exitUsage, "with a unit")
		offline.want("backup prune "+dir+" t", exitFailure, "to be removed: "+listed, "pass --yes")
		offline.want("backup prune "+dir+" t --dry-run", 0, "would remove 1 deleted topic", listed)
		offline.want("backup prune "+dir+" --older-than 1m --yes", 0, "removed 0 deleted topics", "keeps these", listed)

		q.pause(2 * time.Minute)
		offline.want("backup prune "+dir+" --older-than 1m --yes", 0, "removed 1 deleted topic", listed, "!keeps these")
		q.want("backup "+dir, 0, "!deleted")
	})
}

// A user who cannot see every topic must not get a backup that takes the others for deleted.
func TestBackupFailsForAUserWithFewerRights(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		offline := mirrorTest{q.T} // for the commands that take no brokers
		dir := q.TempDir()
		q.want("backup "+dir, 0)
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl mode enforce", 0)

		q.want("backup "+dir, exitFailure, "access denied")
		offline.want("restore "+dir+" --dry-run", 0, "1 topic", "!deleted")
	})
}
