package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
)

func clusterRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/session", nil, getSession},
		{http.MethodGet, "/v1/cluster", []string{"offset", "limit"}, getCluster},
		{http.MethodGet, "/v1/stats", nil, getStats},
	}
}

func getSession(c *call) (any, error) {
	cfg := &c.api.cfg
	var transactions *bool
	if err := c.admin().CheckTransactions(c.ctx, c.local()); err == nil || errors.Is(err, adminclient.ErrNoTransactions) {
		transactions = new(err == nil)
	}

	// In doubt, the console adds the settings that are safe with either kind of defaults.
	ctx, cancel := c.partial()
	defer cancel()
	earlier, err := c.admin().HasEarlierDefaults(ctx)
	earlier = earlier || err != nil

	return struct {
		Principal       security.Principal `json:"principal"`
		Node            int32              `json:"node"`
		Version         string             `json:"version"`
		ClusterID       string             `json:"cluster_id"`
		Transactions    *bool              `json:"transactions"`
		SchemaRegistry  bool               `json:"schema_registry"`
		EarlierDefaults bool               `json:"earlier_defaults"`
	}{c.caller.Principal, cfg.NodeID, cfg.Version, cfg.ClusterID, transactions, cfg.Schemas != nil, earlier}, nil
}

// getCluster asks only this node, which reports on the others and responds within about a second.
func getCluster(c *call) (any, error) {
	p, err := c.page()
	if err != nil {
		return nil, err
	}
	arguments := adminapi.StatusArguments{Listed: min(p.offset, adminapi.ListedMax) + p.limit, Details: true}
	s, err := adminclient.Call(c.ctx, c.local(), adminapi.DescribeStatus, arguments, partialTimeout)
	if err != nil {
		return nil, fmt.Errorf("get cluster status: %w", err)
	}
	s.Partitions = paged(p, s.Partitions)
	return struct {
		adminapi.Status
		Total int `json:"total"`
	}{s, min(s.Affected, adminapi.ListedMax)}, nil
}

// nodeStats are the counters of a node.
type nodeStats struct {
	Node int32 `json:"node"`
	*adminapi.Counters
	err error // why Counters is nil
}

// MarshalJSON implements json.Marshaler. Unknown counters are null, not absent.
func (s nodeStats) MarshalJSON() ([]byte, error) {
	if s.Counters != nil {
		type plain nodeStats
		return json.Marshal(plain(s))
	}
	return fmt.Appendf(nil, `{"node":%d,"time_ms":null,"started_ms":null,"stored_records":null,"stored_bytes":null,`+
		`"fetched_records":null,"fetched_bytes":null,"produce_latency":null,"duplicates":null,"conflicts":null,"repairs":null}`, s.Node), nil
}

var errNodeDown = errors.New("it is down")

// getStats asks this node, which names the others, and then those at once.
func getStats(c *call) (any, error) {
	local, err := adminclient.Call(c.ctx, c.local(), adminapi.DescribeStats, struct{}{}, partialTimeout)
	if err != nil {
		return nil, fmt.Errorf("get the counters: %w", err)
	}
	ctx, cancel := c.partial()
	defer cancel()
	nodes := make([]nodeStats, len(local.Up))
	var asking panics.Group
	for i, id := range local.Up {
		asking.Go(func() {
			s, err := adminclient.Call(ctx, c.client.Broker(int(id)), adminapi.DescribeStats, struct{}{}, partialTimeout)
			nodes[i] = nodeStats{Node: id, err: err}
			if err == nil {
				nodes[i].Counters = &s.Counters
			}
		})
	}
	asking.Wait()
	nodes = append(nodes, nodeStats{Node: c.api.cfg.NodeID, Counters: &local.Counters})
	for _, id := range local.Down {
		nodes = append(nodes, nodeStats{Node: id, err: errNodeDown})
	}
	slices.SortFunc(nodes, func(a, b nodeStats) int { return int(a.Node - b.Node) })
	var missing adminclient.Failures
	for _, n := range nodes {
		missing.Add(n.err, "get the counters of node %d", n.Node)
	}
	return struct {
		Nodes    []nodeStats `json:"nodes"`
		Warnings []string    `json:"warnings,omitempty"`
	}{nodes, warnings(missing.Err())}, nil
}
