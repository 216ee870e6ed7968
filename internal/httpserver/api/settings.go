package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// identitySettings tell the nodes apart, so different values of them are no mistake.
var identitySettings = []string{"node.id", "broker.id", "broker.rack", "listeners", "advertised.listeners", "log.dirs"}

// nodeSetting is a setting on all nodes that have responded and know it.
type nodeSetting struct {
	Name          string      `json:"name"`
	Documentation *string     `json:"documentation"`
	ReadOnly      bool        `json:"read_only"`
	NoEffect      bool        `json:"no_effect"`
	Differs       bool        `json:"differs"`
	Values        []nodeValue `json:"values"`
}

type nodeValue struct {
	Node   int32   `json:"node"`
	Value  *string `json:"value"`
	Source string  `json:"source"`
}

// nodeConfigs are the settings of one node.
type nodeConfigs struct {
	node    int32
	configs []kmsg.DescribeConfigsResponseResourceConfig
	err     error
}

func settingsRoutes() []route {
	return []route{{http.MethodGet, "/v1/settings", nil, listSettings}}
}

// listSettings asks each node for its own settings, because only it knows how it was started.
func listSettings(c *call) (any, error) {
	if err := c.authorize(kmsg.DescribeConfigs, acl.DescribeConfigs, acl.Cluster); err != nil {
		return nil, err
	}
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeFencedBrokers = true
	cluster, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("list the nodes: %w", err)
	}
	ctx, cancel := c.partial()
	defer cancel()
	nodes := make([]nodeConfigs, len(cluster.Brokers))
	var asking panics.Group
	for i, b := range cluster.Brokers {
		nodes[i] = nodeConfigs{node: b.NodeID, err: errNodeDown}
		if !b.IsFenced {
			asking.Go(func() { nodes[i].configs, nodes[i].err = c.describeNode(ctx, b.NodeID) })
		}
	}
	asking.Wait()
	slices.SortFunc(nodes, func(a, b nodeConfigs) int { return cmp.Compare(a.node, b.node) })

	responded := []int32{}
	var missing adminclient.Failures
	for _, n := range nodes {
		missing.Add(n.err, "get the settings of node %d", n.node)
		if n.err == nil {
			responded = append(responded, n.node)
		}
	}
	return struct {
		Nodes    []int32        `json:"nodes"`
		Settings []*nodeSetting `json:"settings"`
		Warnings []string       `json:"warnings,omitempty"`
	}{responded, compareSettings(nodes), warnings(missing.Err())}, nil
}

func (c *call) describeNode(ctx context.Context, node int32) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeDocumentation = true
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: strconv.Itoa(int(node))}}
	resp, err := req.RequestWith(ctx, c.client.Broker(int(node)))
	switch {
	case err != nil:
		return nil, err
	case len(resp.Resources) != 1:
		return nil, adminclient.ErrMissingResult
	}
	r := &resp.Resources[0]
	return r.Configs, adminclient.ResponseError(r.ErrorCode, r.ErrorMessage)
}

// hasNoEffect reports whether a setting exists only for compatibility with Kafka. Some, such as
// listeners, cannot be set but report a flag. They have a value that the setting would not accept.
func hasNoEffect(config kmsg.DescribeConfigsResponseResourceConfig) bool {
	s, err := settings.Broker(config.Name)
	if err != nil || s.Effective() || slices.Contains(identitySettings, s.Name) {
		return false
	}
	return config.Source != kmsg.ConfigSourceStaticBrokerConfig || config.Value == nil || s.Validate(*config.Value) == nil
}

// compareSettings returns the settings of all nodes by name. The result is never nil.
func compareSettings(nodes []nodeConfigs) []*nodeSetting {
	byName := make(map[string]*nodeSetting)
	for _, n := range nodes {
		for _, config := range n.configs {
			s := byName[config.Name]
			if s == nil {
				s = &nodeSetting{Name: config.Name, Documentation: config.Documentation, ReadOnly: config.ReadOnly, NoEffect: true}
				byName[s.Name] = s
			}
			s.Values = append(s.Values, nodeValue{n.node, config.Value, config.Source.String()})
			s.NoEffect = s.NoEffect && hasNoEffect(config)
			first := s.Values[0].Value
			same := first == config.Value || first != nil && config.Value != nil && *first == *config.Value
			s.Differs = s.Differs || !same && !slices.Contains(identitySettings, s.Name)
		}
	}
	all := slices.AppendSeq([]*nodeSetting{}, maps.Values(byName))
	slices.SortFunc(all, func(a, b *nodeSetting) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
