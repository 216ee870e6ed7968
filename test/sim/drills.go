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

var drillBugs = []drillBug{
	{"nodes join with other defaults", nodeBug{"nodes: drill: retention follows a default that another node contradicts", overlay{
		nodeDir + "poll.go": ownSettingsOnly,
	}, "a record was deleted before it expired", 10}},
}

func (b drillBug) find(ctx context.Context, _ config, tmp string) (string, error) {
	return b.findWith(ctx, "^TestDrillEpisodes$/^"+strings.ReplaceAll(b.episode, " ", "_")+"$", tmp)
}
