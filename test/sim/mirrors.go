package main

import "context"

// mirrorBug is a drillBug that a test of mirrors reveals. Its episode is a subtest of that test.
type mirrorBug struct {
	test string
	drillBug
}

const (
	mirrorEpisodes   = "TestMirrorEpisodes"
	mirrorPromotions = "TestMirrorPromotions"

	mirroredDecision = "internal/replication/partition/mirror.go"
	mirroredKeys     = keydedupDir + "mirror.go"
	checkpointer     = "internal/mirror/checkpoint.go"
	comparison       = "internal/mirror/comparison.go"

	copyWrong = "a mirror has a record that the source has not committed there"
)

// unverifiedEnds lets a checkpoint trust what the copier believes about the mirrors' ends.
var unverifiedEnds = edit{"!logs.reach(reached)", "false"}

// uncomparedKeys keeps the copier from noticing that a mirror lacks idempotency keys.
var uncomparedKeys = edit{"{adminapi.KeysDiffer, c.compareKeys},", ""}

// mirrorBugs each break one of the invariants of a mirror, or of its promotion.
var mirrorBugs = []mirrorBug{
	{mirrorEpisodes, drillBug{"moves under load", "mirror", nodeBug{"nodes: mirror: a mirrored batch need not start at the log end", overlay{
		mirroredDecision: {{"if s.Header.BaseOffset != sm.next {", "if false {"}},
	}, copyWrong, 5}}},
	{mirrorEpisodes, drillBug{"moves under load", "keyed mirror", nodeBug{"nodes: mirror: a copied record adds no idempotency key", overlay{
		mirroredKeys: {{"if b.Header.Control() ||", "if true ||"}},
		comparison:   {uncomparedKeys},
	}, "a mirror does not know the key of a copied record", 5}}},
	{mirrorEpisodes, drillBug{"moves under load", "mirror", nodeBug{"nodes: mirror: offsets are committed before the records", overlay{
		checkpointer: {{"if c.flow.all(latest.partitions, latest.reachedBy) {", "if true {"}, unverifiedEnds},
	}, "a copied offset is ahead", 20}}},
	{mirrorEpisodes, drillBug{"incremental backups", "mirror", nodeBug{"nodes: mirror: a copier does not notice that the standby has lost records", overlay{
		checkpointer: {{"c.flow.restart(at, end.Value.offset)", ""}, unverifiedEnds},
	}, "a checkpoint is ahead of its mirror", 50}}},

	{mirrorPromotions, drillBug{"forced after an unclean election and a leader is down", "mirror", nodeBug{"nodes: mirror: a copier does not check for divergence", overlay{
		"internal/mirror/mirrorrules/compare.go": {{"func (c *LogComparison) Done() bool {", "func (c *LogComparison) Done() bool { if true { return true };"}},
	}, copyWrong, 20}}},
	{mirrorPromotions, drillBug{"forced while the source works and a leader is down", "mirror", nodeBug{"nodes: mirror: a sealed mirror accepts its copier", overlay{
		"internal/cluster/metadata/mirror.go": {{"case state == adminapi.MirrorSealed:", "case state == adminapi.MirrorSealed && !copier:"}},
		"internal/server/request/mirror.go":   {{"topic.MirrorState() != adminapi.MirrorCopying", "!topic.IsMirror()"}},
	}, "a mirror has another end than its promotion reported", 30}}},
	{mirrorPromotions, drillBug{"planned and a leader is down", "mirror", nodeBug{"nodes: mirror: a planned promotion does not compare after sealing", overlay{
		"internal/mirror/planned.go": {{"accepted, err := p.compare(ctx, s)", "accepted, _ := p.judge(comparison{}); var err error"}},
	}, "a planned promotion has left something behind", 100}}},
}

func (b mirrorBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, b.subtestOf(b.test), tmp)
}
