package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// nodePlant removes a safeguard. The random test of whole nodes must then report a matching violation.
type nodePlant struct {
	name      string
	edits     overlay
	violation string // part of the expected report
	within    uint64
}

var noDeletionWait = []edit{{"if remaining <= 0 {", "if true {"}}

var nodePlants = []nodePlant{
	{"nodes: retention acts on unconfirmed metadata", overlay{
		"internal/cluster/node/poll.go":             {{"if err := n.Refresh(ctx); err != nil {", "if err := error(nil); err != nil {"}},
		"internal/replication/replica/retention.go": {{"if !p.host.MetadataStale() {", "if true {"}},
	}, "a record was deleted before it expired", 30},
	{"nodes: a node without a metadata lease acknowledges writes", overlay{
		"internal/cluster/node/host.go": {{"return n.cluster.several() && (!n.MetadataCurrent() ||", "return false && (!n.MetadataCurrent() ||"}},
	}, "a write to a deleted topic was acknowledged", 30},
	{"nodes: a topic deletion does not wait for the other nodes", overlay{
		"internal/cluster/node/fence.go": noDeletionWait,
	}, "a write to a deleted topic was acknowledged", 30},
	// The wait for the other nodes also keeps coordinators up to date, so it is removed too. Removing
	// only the wait does not cause this violation.
	{"nodes: offset requests use unconfirmed metadata", overlay{
		"internal/cluster/node/fence.go":  noDeletionWait,
		"internal/server/offsetcommit.go": {{"find := s.confirmedFinder(c.ctx)", "find := s.finder(c.ctx)"}},
		"internal/server/offsetfetch.go":  {{"find := s.confirmedFinder(c.ctx)", "find := s.finder(c.ctx)"}},
	}, "OffsetFetch returned an offset of a deleted topic", 30},
	{"nodes: a retried config change is applied again", overlay{
		"internal/replication/replica/metadata.go": {{"\tif p.after == 0 {\n\t\treturn false", "\tif true {\n\t\treturn false"}},
	}, "the config history is not linearizable", 30},
	{"nodes: retention follows the leader's clock and settings", overlay{
		"internal/cluster/node/retention.go": {{"agree(p, voters,", "agree(p, []int32{p.self},"}},
	}, "a record was deleted before it expired", 30},
	{"nodes: the node of a single replica decides on retention alone", overlay{
		"internal/cluster/node/retention.go": {{"if len(voters) == 1 {", "if false {"}},
	}, "a record was deleted before it expired", 30},
	{"nodes: offsets expire by the coordinator's clock and settings", overlay{
		"internal/cluster/node/retention.go": {{"cutoff, ok := agree(p, n.governors(),", "cutoff, ok := agree(p, []int32{p.self},"}},
	}, "a committed offset is lost", 30},
}

func (p nodePlant) describe() (string, uint64) { return p.name, p.within }
func (p nodePlant) overlay() overlay           { return p.edits }

// find runs one seed after the other. A seed that fails in another way does not count.
func (p nodePlant) find(ctx context.Context, _ config, tmp string) (string, error) {
	binary, err := p.edits.build(ctx, nodeSim, tmp)
	if err != nil {
		return "", err
	}
	for seed := uint64(1); seed <= p.within && ctx.Err() == nil; seed++ {
		text, err := exec.CommandContext(ctx, binary, "-test.run", "^TestSeeds$", "-test.timeout", "5m",
			"-seeds", "1", "-first-seed", fmt.Sprint(seed)).CombinedOutput()
		switch found := foundAt.FindString(string(text)); {
		case err == nil:
		case found == "":
			return "", fmt.Errorf("seed %d ended without a verdict: %w\n%s", seed, err, text)
		case strings.Contains(found, p.violation):
			return found, nil
		}
	}
	return "", ctx.Err()
}
