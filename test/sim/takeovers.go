package main

const (
	takeoverCutovers = "TestTakeoverCutovers"
	takeoverEpisodes = "TestTakeoverEpisodes"
	// anySeed stands for the feature in the tests of takeovers, which have only one.
	anySeed = ".*"

	paymentLost        = "a payment is not stored"
	promotedIncomplete = "a planned promotion has succeeded although the clusters differ"
	paymentNotWorked   = "the share group has not processed a payment"
)

// takeoverBugs each make an application miss a payment on its standby, or store or process one twice.
var takeoverBugs = []mirrorBug{
	{takeoverCutovers, drillBug{"forced", anySeed, nodeBug{"nodes: takeover: the offsets of share groups are not copied", overlay{
		"internal/mirror/copygroups.go": {{"err = c.destination.replaceStartOffsets(ctx, g.group, offsets, deleted)", ""}},
	}, paymentNotWorked, 10}}},
	{takeoverCutovers, drillBug{"forced", anySeed, nodeBug{"nodes: takeover: the configs of groups are not copied", overlay{
		comparison: {{"{adminapi.SettingsDiffer, c.compareGroupConfigs},", ""}},
	}, paymentNotWorked, 20}}},
	{takeoverCutovers, drillBug{"planned", anySeed, nodeBug{"nodes: takeover: the finished records of share groups are not copied", overlay{
		"internal/mirror/sharegroups.go": {{"start.deliveries = *p.Deliveries", ""}},
	}, "a planned promotion repeats a finished job", 10}}},
	{takeoverCutovers, drillBug{"planned with a held key", anySeed, nodeBug{"nodes: takeover: ordered: the holds of share groups are not copied", overlay{
		"internal/mirror/sharegroups.go": {{"start.deliveries = *p.Deliveries", ""}},
	}, holdChanged, 3}}},
	{takeoverCutovers, drillBug{"forced after one of two copiers has died", anySeed, nodeBug{"nodes: takeover: a group that is ahead is not rewound", overlay{
		"internal/mirror/rewind.go": {{"case known && rewind.To < rewind.From:", "case false:"}},
	}, "the consumer group has not processed a payment", 10}}},
	{takeoverCutovers, drillBug{"forced after a long outage", anySeed, nodeBug{"nodes: takeover: retention resumes at once after a promotion", overlay{
		"internal/cluster/expiry/mirrors.go": {{"case pausedByPromotion(topic, *period, now):", "case false:"}},
	}, paymentLost, 5}}},
	{takeoverCutovers, drillBug{"forced", anySeed, nodeBug{"nodes: takeover: a copied payment adds no idempotency key", overlay{
		mirroredKeys: {{"if b.Header.Control() ||", "if true ||"}},
		comparison:   {uncomparedKeys},
	}, "a payment is stored twice", 10}}},
	{takeoverCutovers, drillBug{"planned with forgotten producers", anySeed, nodeBug{"nodes: takeover: the source accepts writes after a handover", overlay{
		"internal/cluster/node/settings.go": {{"s.HandedOverTo = t.HandedOverTo()", ""}},
	}, "the old cluster has acknowledged a payment that the new one lacks", 20}}},
	{takeoverCutovers, drillBug{"planned after an interruption", anySeed, nodeBug{"nodes: takeover: a repeated promotion drops a topic without a mirror", overlay{
		"internal/mirror/planned.go": {
			{"if err != nil || len(promoted) == 0 {", "if err != nil {"},
			{"return promoted[t.name] &&", "return p.resumed && t.mirror == nil || promoted[t.name] &&"},
		},
	}, promotedIncomplete, 3}}},
	{takeoverCutovers, drillBug{"planned after an interruption", anySeed, nodeBug{"nodes: takeover: a revoked ACL passes for the standby's own", overlay{
		"internal/mirror/origin/origin.go": {{"suspect = len(h.Lists) > 0 || h.WayBack", "suspect = h.WayBack"}},
	}, promotedIncomplete, 3}}},

	{takeoverEpisodes, drillBug{"corruption of an only replica on the source", anySeed, nodeBug{"nodes: takeover: a mirror follows accept-loss on its source", overlay{
		"internal/mirror/losses.go": {{"return loss.source.Lost.DeletedBelow(start)", "return start"}},
	}, paymentLost, 30}}},
}
