package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
)

// This file reads how each cluster authorizes its clients.

const allowEveryoneSetting = "allow.everyone.if.no.acl.found"

type sourceRights struct {
	cluster       string
	acls          []adminapi.ACL
	hasAuthorizer bool
	// mode is the ACL mode of OnceMQ. It is "" for Kafka, and without an authorizer.
	mode acl.Mode
	// allowsEveryone means that Kafka may let every client use a resource that has no ACL.
	allowsEveryone bool
}

// enforces reports whether the source denies anything.
func (s sourceRights) enforces() bool {
	return s.hasAuthorizer && (s.mode == "" || s.mode == acl.Enforce)
}

func readSource(ctx context.Context, c *adminclient.Client) (s sourceRights, err error) {
	metadata, err := adminclient.Read(ctx, c, c.Admin.BrokerMetadata)
	if err != nil {
		return s, fmt.Errorf("get the cluster ID: %w", adminclient.Simplify(err))
	}
	s.cluster = metadata.Cluster

	if s.acls, s.hasAuthorizer, err = ListACLs(ctx, c); err != nil {
		return s, err
	}
	if !s.hasAuthorizer {
		return s, nil
	}

	mode, err := readMode(ctx, c)
	if errors.Is(err, adminclient.ErrNotOnceMQ) {
		s.allowsEveryone, err = mayAllowEveryone(ctx, c, metadata.Brokers.NodeIDs())
		return s, err
	}
	s.mode = acl.Mode(mode.Mode)
	return s, err
}

// mayAllowEveryone reports whether a broker of Kafka may have allowEveryoneSetting turned on. Kafka
// lists the settings of an authorizer only if they are set, and usually hides their values. So
// an explicit false can look like true, and findOpen also goes by the ACLs.
func mayAllowEveryone(ctx context.Context, c *adminclient.Client, brokers []int32) (bool, error) {
	// Any broker speaks for all, so each attempt asks another.
	var attempts atomic.Int64
	describe := func(ctx context.Context) (kadm.ResourceConfigs, error) {
		return c.Admin.DescribeBrokerConfigs(ctx, brokers[int(attempts.Add(1)-1)%len(brokers)])
	}

	err := adminclient.ErrMissingResult
	for int(attempts.Load()) < len(brokers) {
		var described kadm.ResourceConfigs
		if described, err = adminclient.Read(ctx, c, describe); ctx.Err() != nil {
			break
		}
		if err == nil { // a managed service may reject the request, which leaves no settings
			return len(described) > 0 && slices.ContainsFunc(described[0].Configs, func(config kadm.Config) bool {
				return config.Key == allowEveryoneSetting && !strings.EqualFold(config.MaybeValue(), "false")
			}), nil
		}
	}
	return false, fmt.Errorf("get the settings of a broker: %w", adminclient.Simplify(cmp.Or(ctx.Err(), err)))
}

type destinationRights struct {
	acls   []adminapi.ACL
	mode   adminapi.ACLMode
	copier string // its principal
}

// readDestination takes the caller for the copier unless that is named.
func readDestination(ctx context.Context, c *adminclient.Client, copier string) (d destinationRights, err error) {
	if d.mode, err = readMode(ctx, c); err != nil {
		return d, err
	}
	d.copier = cmp.Or(copier, d.mode.Principal)

	d.acls, _, err = ListACLs(ctx, c)
	return d, err
}

func (d destinationRights) isSuperUser(principal string) bool {
	return slices.Contains(d.mode.SuperUsers, principal) || d.mode.SuperUser && principal == d.mode.Principal
}

func (d destinationRights) copierNeedsACLs() bool {
	return d.mode.Mode != string(acl.Off) && !d.isSuperUser(d.copier)
}

// Authorizer says whether a cluster lets a client perform an operation.
type Authorizer func(acl.Client, acl.Operation, acl.Resource) bool

// ReadAuthorizer returns the current decisions of a OnceMQ cluster.
func ReadAuthorizer(ctx context.Context, c *adminclient.Client) (Authorizer, error) {
	d, err := readDestination(ctx, c, "")
	set := newSet(d.acls)
	return func(client acl.Client, op acl.Operation, r acl.Resource) bool {
		return d.mode.Mode != string(acl.Enforce) || d.isSuperUser(string(client.Principal)) || set.Allowed(client, r).Has(op)
	}, err
}

func readMode(ctx context.Context, c *adminclient.Client) (adminapi.ACLMode, error) {
	mode, err := adminclient.ReadAnyNode(ctx, c, adminapi.DescribeACLMode, struct{}{})
	if err != nil {
		return mode, fmt.Errorf("get the ACL mode: %w", adminclient.Simplify(err))
	}
	return mode, nil
}

// ListACLs returns the ACLs of a cluster. enabled is false if it has no authorizer.
func ListACLs(ctx context.Context, c *adminclient.Client) (acls []adminapi.ACL, enabled bool, err error) {
	acls, err = adminclient.Read(ctx, c, func(ctx context.Context) ([]adminapi.ACL, error) {
		return adminclient.ListACLs(ctx, c.Kafka, nil)
	})
	if errors.Is(err, kerr.SecurityDisabled) {
		return nil, false, nil
	}
	return acls, err == nil, err
}

func listQuotas(ctx context.Context, c *adminclient.Client) (valid rates, rejected []error, _ error) {
	listed, err := c.ListQuotas(ctx, c.Kafka, kmsg.DescribeClientQuotasRequest{})
	valid, rejected = parseQuotas(listed)
	return valid, rejected, err
}
