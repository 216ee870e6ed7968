package api

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/http"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func groupRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/groups", []string{"search", "topic", "sort", "offset", "limit"}, withOwnClient(listGroups)},
		{http.MethodPost, "/v1/groups", nil, withOwnClient(createGroup)},
		{http.MethodGet, "/v1/groups/{group}", []string{"group", "offset", "limit", "member_offset"}, withOwnClient(getGroup)},
		{http.MethodDelete, "/v1/groups/{group}", []string{"group"}, withOwnClient(deleteGroup)},
		{http.MethodPost, "/v1/groups/{group}/reset", []string{"group"}, withOwnClient(resetGroup)},
		{http.MethodPost, "/v1/groups/{group}/pause", []string{"group"}, withOwnClient(pauseGroup)},
		{http.MethodPost, "/v1/groups/{group}/resume", []string{"group"}, withOwnClient(resumeGroup)},
		{http.MethodGet, "/v1/groups/{group}/holds", []string{"group", "from", "limit"}, withOwnClient(listHeldKeys)},
		{http.MethodGet, "/v1/groups/{group}/dead-letters", []string{"group", "before", "limit"}, withOwnClient(listDeadLetters)},
		{http.MethodPost, "/v1/groups/{group}/retry", []string{"group"}, withOwnClient(retryDeadLetters)},
		{http.MethodPost, "/v1/groups/{group}/skip", []string{"group"}, withOwnClient(skipDeadLetters)},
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

func getGroup(c *call) (any, error) {
	name, nameErr := c.name("group")
	partitions, pageErr := c.page()
	memberOffset, memberErr := c.intParam("member_offset", 0, 0, math.MaxInt32)
	if err := errors.Join(nameErr, pageErr, memberErr); err != nil {
		return nil, err
	}
	described, err := c.describeGroup(name)
	if err != nil {
		return nil, err
	}
	admin := c.admin()
	var missing adminclient.Failures
	groups, leaders := []adminclient.Group{described}, admin.Leaders(c.api.cfg.Now)
	leaders.SkipLeaderless = true
	leaders.AddLag(c.ctx, groups, metadata.CheckTopicName, &missing)
	admin.AddIdle(c.ctx, groups, &missing)
	g := groups[0]
	g.Members, g.Partitions = paged(page{int(memberOffset), partitions.limit}, g.Members), paged(partitions, g.Partitions)
	return struct {
		adminclient.Group
		MemberCount int      `json:"member_count"`
		Total       int      `json:"total"`
		Warnings    []string `json:"warnings,omitempty"`
	}{g, len(groups[0].Members), len(groups[0].Partitions), warnings(missing.Summary())}, nil
}

// describeGroup returns a group with its members and partitions, but without its totals.
func (c *call) describeGroup(name string) (adminclient.Group, error) {
	described := c.admin().DescribeGroups(c.ctx, adminclient.OneGroup(name))[name]
	if errors.Is(described.Err, adminclient.ErrNoGroup) {
		return described.Value, noSuchGroup(name)
	}
	if described.Err != nil {
		return described.Value, fmt.Errorf("describe group %.200q: %w", name, adminclient.Simplify(described.Err))
	}
	return described.Value, nil
}

func noSuchGroup(name string) error {
	return newError(http.StatusNotFound, kerr.GroupIDNotFound.Message, "group %.200q does not exist", name)
}

func deleteGroup(c *call) (any, error) {
	name, err := c.name("group")
	if err != nil {
		return nil, err
	}
	// The client repeats the request while the coordinator loads or moves.
	deleted, err := c.admin().Admin.DeleteGroup(c.ctx, name)
	switch err = adminclient.Simplify(cmp.Or(err, deleted.Err)); {
	case errors.Is(err, kerr.GroupIDNotFound):
		return nil, noSuchGroup(name)
	case errors.Is(err, kerr.NonEmptyGroup):
		return nil, newError(http.StatusConflict, kerr.NonEmptyGroup.Message, "group %.200q has active members; stop them first", name)
	case errors.Is(err, kerr.PolicyViolation):
		return nil, newError(http.StatusConflict, kerr.PolicyViolation.Message, "%v", adminapi.ErrCheckpointsNeeded)
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		return nil, adminclient.AboutGroup(err, kmsg.ACLOperationDelete, name)
	case err != nil:
		return nil, fmt.Errorf("group %.200q may or may not be deleted: %w", name, err)
	}
	return map[string]any{"group": name, "deleted": true}, nil
}
