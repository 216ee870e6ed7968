package txns

import (
	"context"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/regexpsize"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// kafkaStates are the valid state filters. No transactional ID is ever in one of the last two.
var kafkaStates = []txn.State{
	txn.StateEmpty, txn.StateOngoing, txn.StatePrepareCommit, txn.StatePrepareAbort,
	txn.StateCompleteCommit, txn.StateCompleteAbort, "Dead", "PrepareEpochFence",
}

type listedID = kmsg.ListTransactionsResponseTransactionState

// ListTransactions handles ListTransactions v0-2 (KIP-664, KIP-994, KIP-1152) for the transactional
// IDs that this node coordinates and the client may describe.
func (h *Handler) ListTransactions(c *request.Call, req *kmsg.ListTransactionsRequest) error {
	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()

	held, ok := h.awaitLargeRead(c)
	defer held.Release()

	// No node would list the IDs of a partition without a leader.
	var listed []txn.Description
	var hidden bool
	code := errcode.CoordinatorLoadInProgress
	if ok && !h.HasLeaderlessPartition(metadata.TransactionsTopic) {
		listed, hidden, code = h.list(ctx, c, req)
	}

	const row, filterRow = 32, 4 // upper bounds on the fixed parts
	size := shortResponseBytes
	for i := range listed {
		size += row + len(listed[i].TransactionalID)
	}
	if size > stateBytesMax {
		code = errcode.InvalidRequest // only a narrower filter helps
	}

	resp := kmsg.NewPtrListTransactionsResponse()
	if code != errcode.None {
		resp.ErrorCode = int16(code)
		return c.Reply(shortResponseBytes, func() kmsg.Response { return resp })
	}

	if hidden && wire.HasHidden(&req.UnknownTags) {
		wire.SetHidden(&resp.UnknownTags)
		size += wire.HiddenBytes
	}
	resp.UnknownStateFilters = unknownStates(req.StateFilters)
	for _, state := range resp.UnknownStateFilters {
		size += filterRow + len(state)
	}
	return request.ReplyRows(c, size, resp, &resp.TransactionStates, len(listed), func(i int) listedID {
		d := &listed[i]
		return listedID{
			TransactionalID:  d.TransactionalID,
			ProducerID:       int64(d.Pair.ID),
			TransactionState: string(d.State),
		}
	})
}

// unknownStates returns the first few distinct filters that name no state, shortened. They must be
// small because ReplyRows encodes them again with every row.
func unknownStates(filters []string) (unknown []string) {
	const countMax, bytesMax = 10, 64
	for _, filter := range filters {
		filter = loglimit.Shorten(filter, bytesMax)
		known := slices.Contains(kafkaStates, txn.State(filter))
		if !known && len(unknown) < countMax && !slices.Contains(unknown, filter) {
			unknown = append(unknown, filter)
		}
	}
	return unknown
}

// list returns the transactional IDs that pass the request's filters and the ACLs. hidden means that
// the ACLs have removed some in the requested states. It ignores the other filters, with which a client
// could find out their names, their number or their age.
func (h *Handler) list(
	ctx context.Context, c *request.Call, req *kmsg.ListTransactionsRequest,
) (_ []txn.Description, hidden bool, _ errcode.Code) {
	matches, ok := compilePattern(req.TransactionalIDPattern)
	if !ok {
		return nil, false, errcode.InvalidRegularExpression
	}

	guard, now := c.Guard(ctx), h.Now().UnixMilli()
	selected := filterOf(req, now)
	examined := selected
	if wire.HasHidden(&req.UnknownTags) && !guard.Unrestricted() {
		examined = filterOf(&kmsg.ListTransactionsRequest{StateFilters: req.StateFilters, DurationFilterMillis: -1}, now)
	}

	all, err := h.coordinator.List(ctx, examined)
	if err != nil {
		return nil, false, codeOf(c, &guard, err)
	}

	// The client's pattern may be slow. So it runs outside the coordinator, counts toward the
	// client's quota, and is skipped once the request has timed out.
	defer c.Meter.StartWork().End()
	listed := slices.DeleteFunc(all, func(d txn.Description) bool {
		if ctx.Err() != nil {
			return true
		}
		allowed := guard.Allows(acl.Describe, acl.TransactionalID(d.TransactionalID))
		hidden = hidden || !allowed
		return !allowed || !selected(d) || !matches(d.TransactionalID)
	})
	if ctx.Err() != nil {
		return nil, false, errcode.CoordinatorLoadInProgress
	}
	return listed, hidden, errcode.None
}

// filterOf returns the filters by state, producer ID and duration, as a cheap function that may
// outlive the request. As in Kafka, the duration also applies to transactions that have ended.
func filterOf(req *kmsg.ListTransactionsRequest, nowMillis int64) func(txn.Description) bool {
	states := slices.DeleteFunc(slices.Clone(kafkaStates), func(s txn.State) bool {
		return len(req.StateFilters) > 0 && !slices.Contains(req.StateFilters, string(s))
	})
	ids := req.ProducerIDFilters
	duration := req.DurationFilterMillis
	slices.Sort(ids)

	return func(d txn.Description) bool {
		_, named := slices.BinarySearch(ids, int64(d.Pair.ID))
		return (named || len(ids) == 0) &&
			slices.Contains(states, d.State) &&
			(duration < 0 || nowMillis-d.Started > duration)
	}
}

// patternBytesMax limits the text of the pattern for transactional IDs.
const patternBytesMax = 4 << 10

// compilePattern returns a function that reports whether a pattern matches a whole ID. An absent or
// empty pattern matches all IDs. ok is false for one that is invalid or above the limits.
func compilePattern(pattern *string) (matches func(id string) bool, ok bool) {
	if pattern == nil || *pattern == "" {
		return func(string) bool { return true }, true
	}

	if len(*pattern) > patternBytesMax || regexpsize.Of(*pattern) > regexpsize.Max {
		return nil, false
	}

	// Anchors cannot be added to the text, which may end in an open \Q.
	re, err := regexp.Compile(*pattern)
	if err != nil {
		return nil, false
	}
	re.Longest()
	return func(id string) bool { return re.FindString(id) == id }, true
}
