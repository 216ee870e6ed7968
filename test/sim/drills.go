package main

import (
	"context"
	"fmt"
	"strings"
)

// drillBug is a nodeBug that an episode of the drills reveals on topics with a feature.
type drillBug struct {
	episode, feature string
	nodeBug
}

// drillBugs each break one of the rules that protect records from a bad disk or an operator's slip.
var drillBugs = []drillBug{
	{"corruption of the newest bytes with a follower behind", "plain", nodeBug{"nodes: drill: a replica that may have lost entries votes", overlay{
		"internal/replication/raftgroup/election_doubt.go": {{"case len(absent) == 0:", "case true:"}},
	}, "an acknowledged record is lost", 40}},
	{"nodes join with other defaults", "plain", nodeBug{"nodes: drill: retention follows a default that another node contradicts", overlay{
		"internal/cluster/expiry/poll.go": ownSettingsOnly,
	}, "a record was deleted before it expired", 10}},
	{"copy of the cluster", "plain", nodeBug{"nodes: drill: a node obeys the verdict of a copy", overlay{
		"internal/cluster/transport/listener.go": {{"return nil, parseRejection(f.head).asOpinion()",
			"t.expel(p.id, &rejection{code: rejectRestored})\nreturn nil, parseRejection(f.head).asOpinion()"}},
	}, "a node with an intact directory exited", 20}},
	{"corruption of a single node", "compacted with keys", nodeBug{"nodes: drill: idempotency keys outlive an accepted loss", overlay{
		offlinelogDir + "loss.go": {{"i.planKeys(s.run, s.snap, i.Loss.skipped(),", "i.planKeys(s.run, s.snap, nil,"}},
	}, "a record was deleted before it expired", 100}},
	{"move of a corrupt only replica", "plain", nodeBug{"nodes: drill: a move keeps accept-loss from an only replica", overlay{
		"internal/cluster/datadir/metadata.go": {{"case p.Settled():", "case !p.Settled():\nreturn false\ncase true:"}},
	}, "the operator is at a dead end", 10}},
	{"backup after an accepted loss", "plain", nodeBug{"nodes: drill: a backup deletes its copy of an accepted loss", overlay{
		"internal/backup/downloader.go": {{"if mayDrop && ", "if false && mayDrop && "}},
	}, "a record was deleted before it expired", 20}},

	{"bad inodes", "plain", nodeBug{"nodes: drill: a replay drops the records that it cannot write back", overlay{
		raftlogDir + "wal_keep.go": {{"r.faults[last.group] == nil && opens(last)", "r.faults[last.group] != nil || opens(last)"}},
	}, "the operator is at a dead end", 20}},

	{"connections stall", "transactional", nodeBug{"nodes: drill: an abandoned connection begins a transaction", overlay{
		"internal/transaction/txnrules/connections.go": {{"(e, c, located); err != nil {", "(e, c, located); false {"}},
	}, "a transaction is torn", 20}},
	{"lost majority after a leader has crashed", "keyed", nodeBug{"nodes: drill: a recovery does not list its duplicates", overlay{
		"internal/cluster/admin/recover.go": {{"a.findDuplicateKeys(ctx, r)", ""}},
	}, "a record is stored twice", 30}},
	{"corruption of the newest bytes of an only replica", "transactional", nodeBug{"nodes: drill: accept-loss ignores the markers that it discards", overlay{
		offlinelogDir + "transactions.go": {{"if i.Loss.Truncates || t.Coordinator < 0 {", "if false {"}},
	}, "a transaction is torn", 30}},
	{"restore of a corrupt backup", "transactional", nodeBug{"nodes: drill: a restore ignores the markers that it skips", overlay{
		"internal/backup/salvage_transactions.go": {{"if len(kept.Segments) == 0 || kept.End == was.End {", "if true {"}},
	}, "an acknowledged record is lost", 200}},
	{"corruption while a backup holds files", "compacted", nodeBug{"nodes: drill: accept-loss takes replaced files for the prefix", overlay{
		"internal/storage/prefix/store.go":   {{"s.setAside(old.Files, m)", ""}},
		"internal/storage/prefix/salvage.go": {{"listed, proven := s.cfg.listedInRemains(found)", "listed, proven := found, true"}},
	}, "a deleted or replaced value is back", 20}},
}

func (b drillBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf("TestDrillEpisodes"), tmp)
}

// subtestOf returns the pattern that selects the bug's episode and feature in a test.
func (b drillBug) subtestOf(test string) string {
	return strings.ReplaceAll(fmt.Sprintf("^%s$/^%s$/^%s$", test, b.episode, b.feature), " ", "_")
}
