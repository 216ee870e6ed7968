package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// operationsMax limits the running operations of each access. A result exists before memory is
// reserved for its response, so this also limits that memory.
const operationsMax = 4

// queueOperationsMax replaces it for the operations on held keys. Their results are small, and those for
// a partition without a leader must not keep the others waiting.
const queueOperationsMax = 64

const (
	msgBusy        = "the node is busy with other operations"
	msgUnconfirmed = "the node cannot confirm its metadata: a majority of the metadata voters must be available"
)

// access is what an operation does to the cluster.
type access int

const (
	reads access = iota
	changes
	copies // reads in bulk, which must not delay the others
	scans  // reads whole batches of conflicts, and so runs alone
	holds  // has a large page of conflicts, and waits for the memory of its response
	queues // waits for a partition's leader, and is audited by its handler
	accesses
)

// operation is one row of the table of package adminapi's operations.
type operation struct {
	name   string
	access access
	needs  acl.Operation // on the cluster, or noClusterRight
	run    func(ctx context.Context, arguments []byte) (result []byte, err error)
}

// noClusterRight is what an operation needs if its handler applies the ACLs itself.
const noClusterRight acl.Operation = -1

// rejection is an operation's error that has its code and its message for the client.
type rejection struct {
	code errcode.Code
	text string
}

func (r rejection) Error() string { return r.text }

// operationTable returns the operations for a call. A backup has all records and credentials, so no
// ACL allows it.
func (h *Handler) operationTable(c *request.Call) []operation {
	return []operation{
		serve(adminapi.DescribeStatus, reads, acl.Describe, h.Node.Status),
		serve(adminapi.DescribeStats, reads, acl.Describe, h.describeStats),
		serve(adminapi.Finalize, changes, acl.Alter, h.finalize),
		serve(adminapi.SetNodeState, changes, acl.Alter, h.setNodeState),
		serve(adminapi.Rebalance, changes, acl.Alter, h.rebalance),
		serve(adminapi.CancelMoves, changes, acl.Alter, h.Node.CancelMoves),
		serve(adminapi.SetReplicationFactor, changes, acl.Alter, h.setReplicationFactor),
		serve(adminapi.PlanRecovery, reads, acl.Alter, h.Node.PlanRecovery),
		serve(adminapi.Recover, changes, acl.Alter, h.Node.Recover),
		serve(adminapi.ReadMetadata, copies, request.SuperUsersOnly, h.Node.ReadMetadata),
		serve(adminapi.DescribeLog, copies, request.SuperUsersOnly, h.Node.DescribeLog),
		serve(adminapi.ReadLog, copies, request.SuperUsersOnly, h.Node.ReadLog),
		serve(adminapi.PauseCommits, copies, request.SuperUsersOnly, h.Node.PauseCommits),
		serve(adminapi.ResumeCommits, copies, request.SuperUsersOnly, h.Node.ResumeCommits),
		serve(adminapi.DescribeEnds, copies, request.SuperUsersOnly, h.Node.DescribeEnds),
		serve(adminapi.DescribeACLMode, reads, acl.Describe, aclModes{c}.describe),
		serve(adminapi.DescribeDenials, reads, acl.Describe, h.describeDenials),
		serve(adminapi.SetACLMode, changes, acl.Alter, aclModes{c}.set),
		serve(adminapi.CreateMirror, changes, acl.Alter, mirrors{h, c}.create),
		serve(adminapi.DescribeMirrors, reads, noClusterRight, mirrors{h, c}.describe),
		serve(adminapi.DescribePromotions, reads, noClusterRight, mirrors{h, c}.describePromotions),
		serve(adminapi.SetMirrorState, changes, acl.Alter, mirrors{h, c}.setState),
		serve(adminapi.OverrideMirrorSettings, changes, acl.Alter, mirrors{h, c}.override),
		serve(adminapi.DescribeHandovers, reads, noClusterRight, mirrors{h, c}.describeHandovers),
		serve(adminapi.HandOver, changes, acl.Alter, mirrors{h, c}.handOver),
		serve(adminapi.ConfirmHandover, reads, acl.Alter, mirrors{h, c}.confirmHandover),
		serve(adminapi.CancelHandovers, changes, acl.Alter, mirrors{h, c}.cancelHandovers),
		serve(adminapi.ListHolds, queues, noClusterRight, heldKeys{h, c}.list),
		serve(adminapi.ResolveHolds, queues, noClusterRight, heldKeys{h, c}.resolve),
		serve(adminapi.LookUpLetters, queues, noClusterRight, letterStates{h, c}.lookUp),
		serve(adminapi.CountLetters, queues, noClusterRight, letterStates{h, c}.count),
	}
}

// serve adapts a typed handler. Clients see its errors as package errcode describes.
func serve[Arguments, Result any](o adminapi.Operation[Arguments, Result], a access, needs acl.Operation, handle func(context.Context, Arguments) (Result, error)) operation {
	return operation{string(o), a, needs, func(ctx context.Context, encoded []byte) ([]byte, error) {
		arguments, err := o.DecodeArguments(encoded)
		if err != nil {
			return nil, fmt.Errorf("%w: %s", errcode.ErrInvalidRequest, err.Error())
		}

		if a != reads { // a backup's operations also pause commits
			defer invariant.NoPanic("executing " + string(o))
		}
		result, err := handle(ctx, arguments)
		if err != nil {
			return nil, err
		}
		return o.EncodeResult(result)
	}}
}

// Admin handles OnceMQ's own API, which package adminapi describes.
func (h *Handler) Admin(c *request.Call, req *wire.AdminRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	if req.Operation == string(adminapi.ReadConflicts) {
		return h.readConflicts(ctx, c, req.Arguments)
	}
	for _, o := range h.operationTable(c) {
		if o.name != req.Operation {
			continue
		}
		guard := h.Guard(ctx, request.Access{Session: c.Session, Action: wire.KeyAdmin.String() + " " + o.name, Rule: request.Rule{Changes: o.access == changes}})
		if o.needs != noClusterRight {
			if code := guard.ClusterCode(o.needs); code != errcode.None {
				return h.replyAdmin(c, code, clusterDenial(code, o.needs), nil)
			}
		}
		release, ok := h.admit(ctx, o.access)
		if !ok {
			return h.replyAdmin(c, errcode.RequestTimedOut, msgBusy, nil)
		}
		defer release()
		result, err := o.run(ctx, req.Arguments)
		code, text := h.outcome(err)
		// Every backup reads the metadata. Its many reads of logs would flood the audit log.
		if o.access == changes || o.name == string(adminapi.ReadMetadata) {
			c.AuditChange(acl.Cluster.String(), errcode.Bound(o.name+" "+string(req.Arguments)), code)
		}
		return h.replyAdmin(c, code, text, result)
	}
	text := fmt.Sprintf("node %d does not have the operation %q: upgrade the node", h.Node.NodeID(), req.Operation)
	return h.replyAdmin(c, errcode.UnsupportedVersion, errcode.Bound(text), nil)
}

// outcome returns the code and message for an operation's error, which may be nil.
func (h *Handler) outcome(err error) (errcode.Code, string) {
	if err == nil {
		return errcode.None, ""
	}
	if r, ok := errors.AsType[rejection](err); ok {
		return r.code, r.text
	}

	code := errcode.OfChange(err)
	return code, h.ErrorMessage(code, err)
}

// admit waits until fewer than operationsMax operations run. It returns false if ctx ends first.
func (h *Handler) admit(ctx context.Context, a access) (release func(), ok bool) {
	select {
	case h.operations[a] <- struct{}{}:
		return func() { <-h.operations[a] }, true
	case <-ctx.Done():
		return nil, false
	}
}

func (h *Handler) replyAdmin(c *request.Call, code errcode.Code, text string, result []byte) error {
	const fixed = 8
	h.Metrics.CountError(wire.KeyAdmin, int16(code))
	return c.Reply(fixed+len(text)+len(result), func() kmsg.Response {
		return &wire.AdminResponse{ErrorCode: int16(code), ErrorMessage: text, Result: result}
	})
}

// describeStats handles adminapi.DescribeStats.
func (h *Handler) describeStats(context.Context, struct{}) (adminapi.Stats, error) {
	s := adminapi.Stats{Counters: h.Metrics.Counters()}
	s.Counters.Time, s.Counters.Started, s.Counters.Repairs = h.Now().UnixMilli(), h.started.UnixMilli(), h.Node.Repairs()
	s.Up, s.Down = h.otherNodes()
	return s, nil
}

// describeDenials handles adminapi.DescribeDenials.
func (h *Handler) describeDenials(_ context.Context, a adminapi.DenialsArguments) (adminapi.Denials, error) {
	d := adminapi.Denials{Node: h.Node.NodeID()}
	d.Denials, d.Truncated = h.RecentDenials(a)
	d.Up, d.Down = h.otherNodes()
	return d, nil
}

func (h *Handler) otherNodes() (up, down []int32) {
	for _, b := range h.Node.Brokers() {
		switch {
		case b.ID == h.Node.NodeID():
		case h.Node.Up(b.ID):
			up = append(up, b.ID)
		default:
			down = append(down, b.ID)
		}
	}
	return up, down
}
