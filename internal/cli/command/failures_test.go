package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// fault breaks a fake cluster.
type fault func(*fakeCluster)

func nodeDown(f *fakeCluster) { f.down = 2 }

func noLeader(topic string) fault { return func(f *fakeCluster) { f.topics[topic][1] = -1 } }

// onResponse returns a fault that calls change for each response of type R.
func onResponse[R kmsg.Response](change func(f *fakeCluster, node int32, resp R) time.Duration) fault {
	return func(f *fakeCluster) {
		f.intercept = func(node int32, resp kmsg.Response) time.Duration {
			if r, ok := resp.(R); ok {
				return change(f, node, r)
			}
			return 0
		}
	}
}

// edit returns a fault that changes each response of type R.
func edit[R kmsg.Response](change func(R)) fault {
	return onResponse(func(_ *fakeCluster, _ int32, resp R) time.Duration { change(resp); return 0 })
}

// delayed returns a fault that delays node 2's responses of type R.
func delayed[R kmsg.Response](d time.Duration) fault {
	return onResponse(func(_ *fakeCluster, node int32, _ R) time.Duration { return d * time.Duration(node-1) })
}

// faultCase is a command on a cluster in which node 1 has t/0 and group a, and node 2 has t/1 and
// group b. out and failure are parts of the output and the error, with runs of spaces shortened.
type faultCase struct {
	command      []string
	fault        fault
	out, failure string
}

func checkFaults(t *testing.T, cases map[string]faultCase) {
	t.Helper()
	for name, c := range cases {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeCluster()
			f.addTopic("t", 1, 2)
			f.addGroup("a", 1, "t")
			f.addGroup("b", 2, "t")
			c.fault(f)
			out, _, failure := f.run(t, c.command)
			out = strings.Join(strings.Fields(out), " ")
			if !strings.Contains(out, c.out) || (out == "") != (c.out == "") || !strings.Contains(failure, c.failure) || (failure == "") != (c.failure == "") {
				t.Errorf("%s: output %q, error %q; want %q and %q", name, out, failure, c.out, c.failure)
			}
		})
	}
}

func TestTopicCommandsReportWhatIsMissing(t *testing.T) {
	describe, denied := words("topic describe"), kerr.PolicyViolation.Code
	trim, producers := words("topic trim t --before 3"), words("producers t")
	checkFaults(t, map[string]faultCase{
		"leader down": {describe, nodeDown, "0 1 1,2 1,2 2 10 7 bytes 1 2 1,2 1,2 ? ? ?", "get the offsets of t/1: broker unreachable"},
		"no size":     {describe, delayed[*kmsg.DescribeLogDirsResponse](time.Hour), "7 bytes 1 2 1,2 1,2 2 10 ?", "get the size of t/1: request timed out"},
		"no settings": {describe, edit(func(r *kmsg.DescribeConfigsResponse) { r.Resources[0].ErrorCode = denied }), "7 bytes", "read the settings of topic t: POLICY"},
		"one of two":  {words("topic describe x t"), func(*fakeCluster) {}, "t: 2 partitions", "topic x does not exist"},
		"list": {words("topic list --json"), edit(func(r *kmsg.MetadataResponse) {
			r.Topics = append(r.Topics, kmsg.MetadataResponseTopic{Topic: new("u"), ErrorCode: kerr.LeaderNotAvailable.Code})
		}), `"topic":"t"`, "get metadata of topic u: no leader"},
		"trim":      {trim, nodeDown, "t/0 begins at offset 3", "t/1 was not trimmed: broker unreachable"},
		"producers": {producers, noLeader("t"), "0 77 0", "describe producers of t/1: no leader"},
		"create":    {words("topic create u"), edit(func(r *kmsg.CreateTopicsResponse) { r.Topics = nil }), "", "create topic u: missing from"},
		"alter": {words("topic alter t --partitions 3 --delete-config x"), onResponse(func(f *fakeCluster, _ int32, _ *kmsg.CreatePartitionsResponse) time.Duration {
			edit(func(r *kmsg.CreatePartitionsResponse) { r.Topics[0].ErrorCode = denied })(f) // after the validation
			return 0
		}), "", "the settings were changed, but adding partitions failed"},
		"delete": {words("topic delete", paddedNames(250, 3)...), onResponse(func(_ *fakeCluster, _ int32, r *kmsg.DeleteTopicsResponse) time.Duration {
			if *r.Topics[0].Topic == "000" {
				return 0
			}
			return time.Hour
		}), "deleted topic 099", "topic 209 was not deleted: skipped after an earlier failure: request timed out\nand 90 more: request timed out\nand 40 more: skipped"},
	})
}

// A broker waits for a change as long as the request says, and may finish it after that.
func TestSlowChanges(t *testing.T) {
	const unknown = "\nthe outcome is unknown: check with `oncemq topic describe t`"
	timeout, text := kerr.RequestTimedOut.Code, new("no leader yet")
	slow := func(f *fakeCluster) { f.changeTakes = 4 * time.Minute }
	create := func(partitions int32) []string { return words("topic create t --partitions", fmt.Sprint(partitions)) }
	grow := func(partitions int32) []string { return words("topic alter t --partitions", fmt.Sprint(partitions)) }
	checkFaults(t, map[string]faultCase{
		"create many": {create(10_000), slow, "created topic t", ""},
		"add many":    {grow(10_000), slow, "altered topic t", ""},
		"create one":  {create(1), slow, "", unknown},
		"add one":     {grow(3), slow, "", unknown},
		"no response": {create(1), onResponse(func(*fakeCluster, int32, *kmsg.CreateTopicsResponse) time.Duration { return time.Hour }), "", unknown},
		"delete": {words("topic delete t"), edit(func(r *kmsg.DeleteTopicsResponse) {
			r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage = timeout, text
		}), "", "topic t may or may not be deleted: request timed out (no leader yet)"},
		"trim": {words("topic trim t --partition 0 --before 0"), onResponse(func(*fakeCluster, int32, *kmsg.DeleteRecordsResponse) time.Duration { return time.Hour }),
			"", "t/0 may or may not be trimmed"},
	})
}

func TestGroupCommandsReportWhatIsMissing(t *testing.T) {
	list, describe := words("group list"), words("group describe")
	reset, execute := words("group reset a --shift 1 --all-topics"), words("group reset a --shift 1 --execute --all-topics")
	checkFaults(t, map[string]faultCase{
		"coordinator down": {list, nodeDown, "a Empty - 0 classic -", "list the groups stored in __consumer_offsets/1: broker unreachable"},
		"no coordinator":   {list, noLeader(adminclient.OffsetsTopic), "a Empty - 0 classic -", "list the groups stored in __consumer_offsets/1: no leader"},
		"no members":       {list, delayed[*kmsg.DescribeGroupsResponse](time.Hour), "a Empty - 0 classic - b Empty - ? classic -", "count the members of group b: request timed out"},
		"no offsets":       {describe, delayed[*kmsg.OffsetFetchResponse](time.Hour), "a: Empty", "describe group b: request timed out"},
		"no end offset":    {describe, noLeader("t"), "t 0 4 10 6 - - - t 1 4 ? ?", "get the end offset of t/1: no leader"},
		"unreadable commit": {describe, edit(func(r *kmsg.OffsetFetchResponse) {
			if r.Groups[0].Group == "b" {
				r.Groups[0].Topics[0].Partitions[0].ErrorCode = kerr.UnstableOffsetCommit.Code
			}
		}), "a: Empty", "describe group b: UNSTABLE"},
		"delete":    {words("group delete a b"), nodeDown, "deleted group a", "group b may or may not be deleted: broker unreachable"},
		"dry run":   {reset, noLeader("t"), "t 0 4 5", "get the offsets of t/1: no leader"},
		"no commit": {execute, noLeader("t"), "", "nothing was changed"},
		"rejected commit": {execute, edit(func(r *kmsg.OffsetCommitResponse) {
			r.Topics[0].Partitions = slices.DeleteFunc(r.Topics[0].Partitions, func(p kmsg.OffsetCommitResponseTopicPartition) bool { return p.Partition == 1 })
		}), "t 0 4 5", "t/1 was not reset"},
	})
}

func TestFaultsThatLeaveTheResultComplete(t *testing.T) {
	describe := words("topic describe")
	// freezeAnd freezes node 2 at its first ListOffsets, and gives t/1 to leader.
	freezeAnd := func(leader int32) fault {
		return onResponse(func(f *fakeCluster, node int32, _ *kmsg.ListOffsetsResponse) time.Duration {
			if node == 2 {
				f.topics["t"][1] = leader
			}
			return time.Hour * time.Duration(node-1)
		})
	}
	const afterLastRecord = "s@2026-01-31"
	checkFaults(t, map[string]faultCase{
		"no leader":     {describe, noLeader("t"), "1 none 1,2 ? ? ? ?", ""},
		"--unavailable": {words("topic describe --unavailable"), noLeader("t"), "SIZE 1 none 1,2 ? ? ? ?", ""},
		"leader lost":   {describe, freezeAnd(-1), "1 none 1,2 ? ? ? ?", ""},
		"failover":      {describe, freezeAnd(1), "1 1 1,2 1,2 2 10 7 bytes", ""},
		"slow leader":   {describe, delayed[*kmsg.ListOffsetsResponse](8 * time.Second), "1 2 1,2 1,2 2 10 7 bytes", ""},
		"other leader":  {words("group reset a --topic t:0 --to", afterLastRecord), noLeader("t"), "t 0 4 10", ""},
		"coordinator moved": {words("group list"), onResponse(func(f *fakeCluster, node int32, r *kmsg.ListGroupsResponse) time.Duration {
			if node == 2 {
				r.Groups, f.topics[adminclient.OffsetsTopic][1] = nil, 1
				f.addGroup("b", 1)
				return time.Second
			}
			return 0
		}), "a Empty - 0 classic - b Empty - 0 classic -", ""},
		"many producers": {words("producers t"), func(f *fakeCluster) {
			f.topics["t"][1] = 1
			edit(func(r *kmsg.DescribeProducersResponse) {
				if partitions := r.Topics[0].Partitions; len(partitions) > 1 {
					partitions[1].ErrorCode = kerr.InvalidRequest.Code
				}
			})(f)
		}, "1 77 0", ""},
	})
}

func TestFrozenLeaderCostsOneWaitForAllPages(t *testing.T) {
	for name, command := range map[string][]string{
		"topic describe": words("topic describe"),
		"producers":      words("producers t"),
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeCluster()
			f.addTopic("t", slices.Repeat([]int32{1, 2}, 1100)...)
			delayed[kmsg.Response](time.Hour)(f)
			start := time.Now()
			out, _, failure := f.run(t, command)
			if known := strings.Count(out, " 77 ") + strings.Count(out, "7 bytes"); known != 1100 || failure == "" || time.Since(start) > 3*cmdutil.RequestTimeout {
				t.Errorf("%s: %d partitions after %v, error %q; want 1100 and an error", name, known, time.Since(start), failure)
			}
		})
	}
}
