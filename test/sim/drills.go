package main

import (
	"context"
	"strings"
)

// drillBug is a nodeBug that an episode of the drills reveals.
type drillBug struct {
	episode string
	nodeBug
}

// drillBugs each break one of the rules that protect records from a bad disk or an operator's slip.
var drillBugs = []drillBug{
	{"corruption of the newest bytes with a follower behind", nodeBug{"nodes: drill: a replica that may have lost entries votes", overlay{
		"internal/replication/raftgroup/election_doubt.go": {{"case len(absent) == 0:", "case true:"}},
	}, "an acknowledged record is lost", 40}},
	{"nodes join with other defaults", nodeBug{"nodes: drill: retention follows a default that another node contradicts", overlay{
		nodeDir + "expiry_poll.go": ownSettingsOnly,
	}, "a record was deleted before it expired", 10}},
	{"copy of the cluster", nodeBug{"nodes: drill: a node obeys the verdict of a copy", overlay{
		"internal/cluster/transport/listener.go": {{"return nil, parseRejection(f.head).asOpinion()",
			"t.expel(p.id, &rejection{code: rejectRestored})\nreturn nil, parseRejection(f.head).asOpinion()"}},
	}, "a node with an intact directory exited", 20}},
	{"corruption of a single node", nodeBug{"nodes: drill: idempotency keys outlive an accepted loss", overlay{
		raftlogDir + "offline_loss.go": {{"i.planKeys(s.run, s.snap, i.Loss.skipped(),", "i.planKeys(s.run, s.snap, nil,"}},
	}, "a record was deleted before it expired", 100}},
	{"move of a corrupt only replica", nodeBug{"nodes: drill: a move keeps accept-loss from an only replica", overlay{
		"internal/cluster/datadir/metadata.go": {{"case p.Settled():", "case !p.Settled():\nreturn false\ncase true:"}},
	}, "the operator is at a dead end", 10}},
	{"backup after an accepted loss", nodeBug{"nodes: drill: a backup deletes its copy of an accepted loss", overlay{
		"internal/backup/copier.go": {{"if mayDrop && ", "if false && mayDrop && "}},
	}, "a record was deleted before it expired", 20}},
}

func (b drillBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^TestDrillEpisodes$/^"+strings.ReplaceAll(b.episode, " ", "_")+"$", tmp)
}
