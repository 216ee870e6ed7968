// Package collect asks a cluster for the snapshot that package checklist judges. It is a Kafka client,
// so the caller's ACLs apply.
//
// Invariants:
//
//  1. No request changes anything.
//  2. Whatever could not be read, or is hidden from the caller, has an error in the snapshot.
//  3. Topics, partitions and groups are requested in pages, and all requests together end after
//     Timeout.
package collect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/checklist"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// Timeout limits Snapshot. It fits into the time of a request to the HTTP API.
const Timeout = 20 * time.Second

var (
	errNotOnceMQ = errors.New("the broker is not OnceMQ")
	errTimedOut  = errors.New("no response in time; check that the nodes are healthy, or select fewer topics")
)

// collector fills one snapshot.
type collector struct {
	checklist.Snapshot
	client    *adminclient.Client
	now       func() time.Time
	selection Selection
	// partitions counts those of all topics, whether or not the caller may describe them.
	partitions int
}

// Snapshot returns what the cluster reports. It leaves out the records if skip has the only check
// that reads them. The client needs adminclient.Options.
func Snapshot(ctx context.Context, client *adminclient.Client, now func() time.Time, selection Selection, skip []string) *checklist.Snapshot {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()

	c := collector{client: client, now: now, selection: selection}
	c.readCluster(ctx)
	if c.Err != nil {
		return &c.Snapshot
	}

	leaders := c.readTopics(ctx)
	c.readMirrors(ctx)
	c.readGroups(ctx)
	ends := c.readEnds(ctx, leaders)

	// The batches take longest, so they get the time that is left.
	if !slices.Contains(skip, checklist.IdempotenceCheck) {
		c.readBatches(ctx, leaders, ends)
	}
	return &c.Snapshot
}

// readCluster reads the nodes with their settings, and the ACL mode.
func (c *collector) readCluster(ctx context.Context) {
	status, err := adminclient.ReadAnyNode(ctx, c.client, adminapi.DescribeStatus, adminapi.StatusArguments{})
	switch {
	case errors.Is(err, adminclient.ErrNotOnceMQ):
		c.Err = errNotOnceMQ
		return
	case errors.Is(err, adminclient.ErrOldRelease):
		c.Err = err
		return
	case err != nil:
		c.ClusterErr = explain(err, "DESCRIBE on the cluster")
		c.ACLsErr = c.ClusterErr
		return
	case !status.Current:
		c.Outdated = fmt.Errorf("node %d could not confirm its metadata with a majority", status.ReportedBy)
	}

	c.Version = status.Version
	c.partitions = status.PartitionCount
	nodes := slices.DeleteFunc(status.Nodes, func(n adminapi.Node) bool { return n.State == adminapi.NodeRemoved })
	c.Nodes = make([]checklist.Node, len(nodes))

	var asking panics.Group
	for i, n := range nodes {
		asking.Go(func() { c.Nodes[i] = c.readNode(ctx, n) })
	}
	c.ACLs, err = adminclient.ReadAnyNode(ctx, c.client, adminapi.DescribeACLMode, struct{}{})
	c.ACLsErr = explain(err, "DESCRIBE on the cluster")
	if c.ACLs.Mode == "enforce" {
		c.readPublicACLs(ctx)
	}
	asking.Wait()
}

func (c *collector) readPublicACLs(ctx context.Context) {
	for _, principal := range []security.Principal{acl.Everyone, security.Anonymous} {
		list, err := adminclient.Hedged(ctx, func(ctx context.Context) ([]adminapi.ACL, error) {
			return adminclient.ListACLs(ctx, c.client.Kafka, new(string(principal)))
		})
		if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
			c.PublicACLsErr = explain(err, "DESCRIBE on the cluster")
		}
		c.PublicACLs = append(c.PublicACLs, list...)
	}
}

// readNode asks a node for its own settings, because only it knows how it was started.
func (c *collector) readNode(ctx context.Context, n adminapi.Node) checklist.Node {
	node := checklist.Node{ID: n.ID, Leaving: n.State == adminapi.NodeDecommissioning}
	if !n.Up || n.VersionMax == nil {
		node.Configs.Err = checklist.ErrNodeDown
		return node
	}

	name := strconv.Itoa(int(n.ID))
	node.VersionMax = *n.VersionMax
	node.Configs = c.readConfigs(ctx, kmsg.ConfigResourceTypeBroker, []string{name}, checklist.NodeSettings, "the cluster")[name]
	return node
}

// readConfigs returns some settings of resources of one type. A denial names aclResource.
func (c *collector) readConfigs(ctx context.Context, kind kmsg.ConfigResourceType, names, settings []string, aclResource string) map[string]checklist.Configs {
	size := func(name string) int {
		bytes := len(name)
		for _, setting := range settings {
			bytes += len(setting) + 2
		}
		return bytes
	}
	ask := func(ctx context.Context, page []string) (adminclient.Results[string, checklist.Configs], error) {
		resp, err := adminclient.Hedged(ctx, func(ctx context.Context) (*kmsg.DescribeConfigsResponse, error) {
			req := kmsg.NewPtrDescribeConfigsRequest()
			for _, name := range page {
				req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kind, ResourceName: name, ConfigNames: settings})
			}
			return req.RequestWith(ctx, c.client.Kafka)
		})
		if err != nil {
			return nil, err
		}

		got := make(adminclient.Results[string, checklist.Configs], len(page))
		for _, r := range resp.Resources {
			got[r.ResourceName] = adminclient.Result[checklist.Configs]{Value: configsOf(r), Err: kerr.ErrorForCode(r.ErrorCode)}
		}
		return got, nil
	}

	pages := adminclient.Paging{Items: 500, Bytes: adminclient.LongPageBytes, Timeout: c.client.Timeouts.Request}
	all := make(map[string]checklist.Configs, len(names))
	for name, r := range adminclient.AskInPages(ctx, pages, names, size, ask) {
		r.Value.Err = explain(r.Err, "DESCRIBE_CONFIGS on "+aclResource)
		all[name] = r.Value
	}
	return all
}

func configsOf(r kmsg.DescribeConfigsResponseResource) checklist.Configs {
	configs := checklist.Configs{Values: map[string]string{}, Own: map[string]bool{}, Default: map[string]bool{}}
	for _, config := range r.Configs {
		if config.Value != nil {
			configs.Values[config.Name] = *config.Value
		}

		switch config.Source {
		case kmsg.ConfigSourceDefaultConfig:
			configs.Default[config.Name] = true
		case kmsg.ConfigSourceDynamicTopicConfig, kmsg.ConfigSourceGroupConfig:
			configs.Own[config.Name] = true
		case kmsg.ConfigSourceDynamicBrokerConfig, kmsg.ConfigSourceDynamicDefaultBrokerConfig:
			configs.Own[config.Name] = r.ResourceType == kmsg.ConfigResourceTypeBroker
		}
	}
	return configs
}

// explain returns the error of a request that needs a right, in words that are the same for all
// subjects. It returns nil for nil.
func explain(err error, right string) error {
	switch {
	case err == nil:
		return nil
	case clientsecurity.Denied(err):
		return errors.New("not authorized: this needs " + right)
	case adminclient.TimedOut(err), errors.Is(err, adminclient.ErrTimedOut):
		return errTimedOut
	}
	return adminclient.Simplify(err)
}
