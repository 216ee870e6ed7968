package api

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// groupsAtOnce limits the consumer groups whose members and offsets a list holds in memory.
const groupsAtOnce = 25

func groupRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/groups", []string{"search", "offset", "limit"}, withOwnClient(listGroups)},
		{http.MethodGet, "/v1/groups/{group}", []string{"group", "offset", "limit", "member_offset"}, withOwnClient(getGroup)},
		{http.MethodPost, "/v1/groups/{group}/reset", []string{"group"}, withOwnClient(resetGroup)},
	}
}

// name returns a parameter of the path, or of the query for names that no path can carry.
func (c *call) name(parameter string) (string, error) {
	name := c.r.PathValue(parameter)
	switch {
	case !c.query.Has(parameter):
		return name, nil
	case name != "-":
		return "", badRequest("the parameter %s needs - in place of the name in the path", parameter)
	}
	return c.query.Get(parameter), nil
}

// withOwnClient runs a handler with a new Kafka client in place of the pooled one. franz-go caches
// the coordinator of every group without a limit, and keeps asking one that has become unreachable.
func withOwnClient(handle func(*call) (any, error)) func(*call) (any, error) {
	return func(c *call) (result any, err error) {
		if c.client, err = newClient(c.api.cfg, c.caller); err != nil {
			return nil, err
		}
		defer c.client.Close()
		return handle(c)
	}
}

type listedGroup struct {
	adminclient.ListedGroup
	Lag    *int64 `json:"lag"`
	Missed *int64 `json:"missed"`
}

// listGroups gets the names of all groups, but members and lag only for the page.
func listGroups(c *call) (any, error) {
	p, err := c.page()
	if err != nil {
		return nil, err
	}
	var missing adminclient.Failures
	admin := c.admin()
	leaders := admin.Leaders(c.api.cfg.Now)
	leaders.SkipLeaderless = true
	search := strings.ToLower(c.query.Get("search"))
	all := slices.DeleteFunc(leaders.ListGroups(c.ctx, nil, &missing), func(g adminclient.ListedGroup) bool {
		return !strings.Contains(strings.ToLower(g.Group), search)
	})
	// An unreachable leader takes partialTimeout, once, and the other groups need time after that.
	ctx, cancel := context.WithTimeout(c.ctx, 2*partialTimeout)
	defer cancel()
	listed := paged(p, all)
	if len(listed) > 1 {
		admin.LearnTopicIDs(ctx)
	}
	rows := make([]listedGroup, 0, len(listed))
	for chunk := range slices.Chunk(listed, groupsAtOnce) {
		described := admin.DescribeGroups(ctx, adminclient.ByCoordinator(chunk))
		groups := make([]adminclient.Group, len(chunk))
		for i, g := range chunk {
			switch d := described[g.Group]; {
			case d.Err == nil:
				groups[i], chunk[i].Members = d.Value, new(len(d.Value.Members))
			case !errors.Is(d.Err, adminclient.ErrNoGroup): // deleted since it was listed
				missing.Add(d.Err, "describe group %.200q", g.Group)
			}
		}
		leaders.AddLag(ctx, groups, metadata.CheckTopicName, &missing)
		for i, g := range chunk {
			rows = append(rows, listedGroup{g, groups[i].Lag, groups[i].Missed})
		}
	}
	return struct {
		Groups   []listedGroup `json:"groups"`
		Total    int           `json:"total"`
		Warnings []string      `json:"warnings,omitempty"`
	}{rows, len(all), warnings(missing.Summary())}, nil
}

func getGroup(c *call) (any, error) {
	name, nameErr := c.name("group")
	partitions, pageErr := c.page()
	memberOffset, memberErr := c.intParam("member_offset", 0, 0, math.MaxInt32)
	if err := errors.Join(nameErr, pageErr, memberErr); err != nil {
		return nil, err
	}
	admin := c.admin()
	described := admin.DescribeGroups(c.ctx, adminclient.GroupSet{adminclient.AnyCoordinator: {name}})[name]
	if errors.Is(described.Err, adminclient.ErrNoGroup) {
		return nil, newError(http.StatusNotFound, kerr.GroupIDNotFound.Message, "group %.200q does not exist", name)
	}
	if described.Err != nil {
		return nil, fmt.Errorf("describe group %.200q: %w", name, adminclient.Simplify(described.Err))
	}
	var missing adminclient.Failures
	groups, leaders := []adminclient.Group{described.Value}, admin.Leaders(c.api.cfg.Now)
	leaders.SkipLeaderless = true
	leaders.AddLag(c.ctx, groups, metadata.CheckTopicName, &missing)
	g := groups[0]
	g.Members, g.Partitions = paged(page{int(memberOffset), partitions.limit}, g.Members), paged(partitions, g.Partitions)
	return struct {
		adminclient.Group
		MemberCount int      `json:"member_count"`
		Total       int      `json:"total"`
		Warnings    []string `json:"warnings,omitempty"`
	}{g, len(groups[0].Members), len(groups[0].Partitions), warnings(missing.Summary())}, nil
}
