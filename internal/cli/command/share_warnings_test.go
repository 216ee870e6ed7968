//go:build integration

package command

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const setDeadLetterTopic = "group alter w --config errors.deadletterqueue.topic.name="

func TestWorkerWarnsOfALastAttempt(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		fail := func(patterns ...string) {
			q.Helper()
			q.start(cmdutil.Env{Out: fullDisk{}}, "consume t --share-group w -e").
				want(exitFailure, append(patterns, "left 1 record unaccepted; this uses a delivery attempt")...)
		}
		q.newQueue(3)
		q.want("group alter w --config share.delivery.count.limit=3", 0)

		fail("!last attempt")
		fail("!last attempt")
		fail("delivery 3 was the last attempt of t/0 @ 0, so share group w drops it.*`oncemq group create`.*`oncemq consume t -p 0 -o 0 -c 1`")
		q.want("consume t -p 0 -o 0 -c 1", 0, "^0\n$")

		q.want("topic create dlq.t --config errors.deadletterqueue.group.enable=true", 0)
		q.want(setDeadLetterTopic+"dlq.t --config share.delivery.count.limit=2", 0)
		fail("!last attempt")
		fail("last attempt of t/0 @ 1, so share group w writes its dead letter to dlq.t")

		// The worker's ACLs do not let it read the limit.
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl allow ANONYMOUS --consume --topic t --group w", 0)
		q.want("acl mode enforce", 0)
		fail("!last attempt")
		fail("delivery 2 may have been the last attempt of t/0 @ 2")
	})
}

func TestUnusableDeadLetterTopicsCauseWarnings(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		const flags = " --config dedup.by=header --config dedup.conflict=drop --config dedup.header=dead-letter-id" +
			" --config dedup.missing=store --config dedup.scope=partition --config dedup.window.ms=86400000" +
			" --config errors.deadletterqueue.group.enable=true"

		q.want(setDeadLetterTopic+"dead", 0, `does not begin with "dlq.".* such as dlq.dead\n`, "!topic create")
		q.want("topic create dead"+flags, 0)
		q.want(setDeadLetterTopic+"dead", 0, `does not begin with "dlq."`)

		// Both hints work.
		q.want(setDeadLetterTopic+"dlq.new", 0, "`oncemq topic create dlq.new"+flags+"`")
		q.want("topic create dlq.new"+flags, 0)
		q.want(setDeadLetterTopic+"dlq.new", 0, "!warning", "no key or value")
		q.want("topic create dlq.old", 0)
		q.want(setDeadLetterTopic+"dlq.old", 0, "`oncemq topic alter dlq.old"+flags+"`")
		q.want("topic alter dlq.old"+flags, 0)
		q.want(setDeadLetterTopic+"dlq.old --config errors.deadletterqueue.copy.record.enable=true", 0, "^altered")
		q.want(setDeadLetterTopic+"dlq.old", 0, "^altered")

		q.newQueue(2)
		for _, topic := range []string{"dlq.new", "dlq.old"} {
			q.want(setDeadLetterTopic+topic, 0, "^altered")
			q.want("group reset w --topic t --to beginning --execute", 0)
			q.work("w", "t", 2, kgo.AckReject)
			q.want("consume "+topic+" -e", 0, "^0\n1\n$")
		}

		for topic, config := range map[string]string{"dlq.a": "dedup.by=key", "dlq.b": "dedup.by=content", "dlq.c": "cleanup.policy=compact"} {
			q.want("topic create "+topic+" --config errors.deadletterqueue.group.enable=true --config "+config, 0)
			q.want(setDeadLetterTopic+topic, 0, "warning: .*("+config+"|is compacted)")
		}

		q.want("group reset w --share --topic dlq.new --to beginning --execute", 0)
		q.want(setDeadLetterTopic+"dlq.new", 0, "warning: the group reads dlq.new")
	})
}

func TestRemovingTheDeadLetterTopicAsksIfRecordsWait(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		const remove = "group alter w --delete-config errors.deadletterqueue.topic.name"
		const warning = "warning: removing the dead-letter topic drops 1 record "
		declined := func(line string) *runningCommand {
			return q.start(cmdutil.Env{In: strings.NewReader("n\n"), InTerminal: true, Prompt: new(watchedWriter)}, line)
		}
		declined(remove).want(0, "^altered")
		q.newQueue(1)
		q.want(setDeadLetterTopic+"dlq.missing", 0)
		declined(remove).want(0, "^altered")

		q.want(setDeadLetterTopic+"dlq.missing", 0)
		member := q.member(1)
		member.MarkAcks(kgo.AckReject, member.PollFetches(q.Context()).Records()...)
		if err := member.FlushAcks(q.Context()); err != nil {
			q.Fatal(err)
		}
		member.Close()

		declined(remove).want(exitFailure, warning, "nothing was changed")
		declined(setDeadLetterTopic).want(exitFailure, warning, "nothing was changed")
		declined(remove+" --dry-run").want(0, warning, "can be altered")
		q.want("group describe w", 0, "lag 1\n", "the log of the partition's leader says why")
		q.want("group reset w --all-topics --to end", 0, "warning: the dead letters of 1 record are not written yet")
		declined("group delete w --topic t").want(exitFailure, "warning: the dead letters of 1 record are not written yet")

		// The broker hides the topic from a user who has rights only on the group.
		q.want("acl mode audit", 0)
		q.want("acl allow ANONYMOUS --operation all --cluster", 0)
		q.want("acl allow ANONYMOUS --operation all --group w", 0)
		q.want("acl mode enforce", 0)
		declined(remove).want(exitFailure, "drops an unknown number of records")

		q.want("acl allow ANONYMOUS --operation describe --topic t", 0)
		declined(remove+" --yes").want(0, warning, "altered group w")
	})
}

func TestDeletedShareGroupKeepsItsSettings(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.produce(0, 1)
		q.want("group describe w", exitFailure, "does not exist", "!settings")
		q.want("group alter w --config share.auto.offset.reset=earliest", 0)

		for range 2 {
			q.want("group describe w", exitFailure, "does not exist until a member joins, but has settings")
			q.want("consume t --share-group w -e", 0, "^0\n$")
			q.want("group delete w", 0)
		}
		q.wantHelp("group delete", "settings are kept")
	})
}

func TestHelpSaysWhereTrimmedRecordsOfAShareGroupShow(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(3)
		q.want("topic trim t --before 2", 0)
		q.want("consume t --share-group w -e", 0, "^2\n$")
		q.want("group describe w", 0, "!missed")
		q.wantHelp("group describe", `share group has no "missed" line`, `records_total{outcome="deleted"}`)
	})
}

func TestRestoreSaysWhereShareGroupsResume(t *testing.T) {
	inQueueTest(t, 1, func(q queueTest) {
		q.newQueue(1)
		dir := q.TempDir()
		q.want("backup "+dir, 0)

		var out watchedWriter
		if err := runIn(q.Context(), cmdutil.Env{Out: &out, Err: &out, Now: time.Now}, "restore", dir, "--data", q.TempDir()); err != nil {
			q.Fatal(err)
		}
		if err := matchAll("restore", out.String(), "Share groups get the records again that they finished after"); err != nil {
			q.Error(err)
		}
	})
}

func (q queueTest) wantHelp(command string, patterns ...string) {
	q.Helper()
	cmd, _, err := rootCommand(nil).Find(strings.Fields(command))
	if err == nil {
		err = matchAll("help of "+command, cmd.Long, patterns...)
	}
	if err != nil {
		q.Error(err)
	}
}
