package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// TransactionsTopic stores the transactional IDs. A partition's leader coordinates the IDs in it.
const TransactionsTopic = "__transaction_state"

// Errors of the requests about transactions.
var (
	ErrNoTransactions           = errors.New("the cluster has no transactions; to turn them on, run `oncemq transaction enable`")
	ErrNoTransactionalID        = errors.New("it does not exist; see `oncemq transaction list`")
	ErrNoTransactionCoordinator = errors.New("no coordinator: too few replicas of its topic are up; see `oncemq topic describe " + TransactionsTopic + "`")
)

// TransactionStates are the states of a transactional ID.
var TransactionStates = []txn.State{
	txn.StateEmpty, txn.StateOngoing, txn.StatePrepareCommit, txn.StatePrepareAbort, txn.StateCompleteCommit, txn.StateCompleteAbort,
}

// openStates are those in which a transaction can hold back read_committed consumers.
var openStates = []txn.State{txn.StateOngoing, txn.StatePrepareCommit, txn.StatePrepareAbort}

// ParseTransactionStates parses state names, ignoring case.
func ParseTransactionStates(names []string) ([]txn.State, error) {
	states := make([]txn.State, len(names))
	for i, name := range names {
		at := slices.IndexFunc(TransactionStates, func(state txn.State) bool { return strings.EqualFold(string(state), name) })
		if at < 0 {
			return nil, fmt.Errorf("unknown state %.100q: must be one of %s", name, strings.Join(StateNames(TransactionStates), ", "))
		}
		states[i] = TransactionStates[at]
	}
	return states, nil
}

// StateNames converts states to strings.
func StateNames(states []txn.State) (names []string) {
	for _, state := range states {
		names = append(names, string(state))
	}
	return names
}

// ListedTransaction is the summary of a transactional ID.
type ListedTransaction struct {
	ID          string    `json:"transactional_id"` // the producer's transactional.id
	State       txn.State `json:"state"`            // the state, such as "Ongoing"
	ProducerID  int64     `json:"producer_id"`      // the ID's current producer ID
	Coordinator int32     `json:"coordinator"`      // the coordinator's node ID
	// Age is the time since the open transaction began, or null if none is open or it is unknown.
	Age *int64 `json:"age_ms"`
}

// Open reports whether the ID has a transaction that has not ended on all its partitions.
func (t ListedTransaction) Open() bool { return slices.Contains(openStates, t.State) }

// Transaction describes a transactional ID and its current or last transaction.
type Transaction struct {
	ListedTransaction
	Epoch   int16 `json:"epoch"`      // the producer epoch
	Timeout int32 `json:"timeout_ms"` // the producer's transaction.timeout.ms
	// Started is when the transaction began, in Unix milliseconds, or null if there has been none.
	Started *int64 `json:"started_ms"`
	// Topics holds the partitions on which the transaction is open, without those of topics that
	// the caller may not describe.
	Topics []TransactionTopic `json:"topics"`
}

// TransactionTopic is a transaction's partitions of one topic.
type TransactionTopic struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"` // the partition indexes
}

// CheckTransactions returns ErrNoTransactions if the cluster has never had transactions. node is
// the client or one of its brokers.
func (c *Client) CheckTransactions(ctx context.Context, node kmsg.Requestor) error {
	versions, err := c.Versions(ctx, node)
	switch {
	case err != nil:
		return fmt.Errorf("get the API versions: %w", Simplify(err))
	case !versions.HasKey(int16(kmsg.DescribeTransactions)):
		return ErrNoTransactions
	}
	return nil
}

// TransactionFilter selects transactional IDs. The zero value selects all.
type TransactionFilter struct {
	States      []txn.State // empty: all
	ProducerIDs []int64     // empty: all
	// MinAge, unless nil, selects open transactions that are at least this old by their
	// coordinator's clock.
	MinAge *time.Duration
}

// ListTransactions returns the selected transactional IDs that the caller may describe, sorted and
// without ages. It adds what it could not list to missing.
func (l *Leaders) ListTransactions(ctx context.Context, f TransactionFilter, missing *Failures) []ListedTransaction {
	longerThan := int64(-1)
	if f.MinAge != nil { // the broker's filter also matches transactions that have ended
		longerThan = f.MinAge.Milliseconds() - 1
		f.States = slices.DeleteFunc(slices.Clone(openStates), func(s txn.State) bool { return len(f.States) > 0 && !slices.Contains(f.States, s) })
		if len(f.States) == 0 {
			return nil
		}
	}
	ask := func(ctx context.Context, node *kgo.Broker) (*kmsg.ListTransactionsResponse, error) {
		req := kmsg.NewPtrListTransactionsRequest()
		req.StateFilters, req.ProducerIDFilters, req.DurationFilterMillis = StateNames(f.States), f.ProducerIDs, longerThan
		wire.SetHidden(&req.UnknownTags)
		resp, err := req.RequestWith(ctx, node)
		if err != nil {
			return nil, err
		}
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	}
	responses := make(Results[int32, *kmsg.ListTransactionsResponse])
	partitions, byPartition, err := askCoordinatorsOf(ctx, l, TransactionsTopic, ask)
	missing.Add(err, "list transactions: get metadata of topic %s", TransactionsTopic)
	for _, p := range partitions {
		r := byPartition[p]
		responses[l.Of(p)] = Result[*kmsg.ListTransactionsResponse]{cmp.Or(r.Value, responses[l.Of(p)].Value), cmp.Or(r.Err, responses[l.Of(p)].Err)}
	}
	if partitions == nil {
		responses = askAllNodes(ctx, l.c, ask, missing)
	}
	listed := make(map[string]ListedTransaction)
	for _, node := range slices.Sorted(maps.Keys(responses)) {
		r := responses[node]
		if node < 0 {
			missing.Add(ErrNoTransactionCoordinator, "list transactions")
			continue
		}
		missing.Add(r.Err, "list the transactions of node %d", node)
		missing.Hidden = missing.Hidden || r.Value != nil && wire.HasHidden(&r.Value.UnknownTags)
		for _, t := range cmp.Or(r.Value, new(kmsg.ListTransactionsResponse)).TransactionStates {
			listed[t.TransactionalID] = ListedTransaction{ID: t.TransactionalID, State: txn.State(t.TransactionState), ProducerID: t.ProducerID, Coordinator: node}
		}
	}
	return slices.SortedFunc(maps.Values(listed), func(a, b ListedTransaction) int { return cmp.Compare(a.ID, b.ID) })
}

// askAllNodes returns the result of ask for each node in the metadata. After a transient error it
// starts over, because a node that is down leaves the metadata, and others take over its work.
func askAllNodes[R any](ctx context.Context, c *Client, ask func(context.Context, *kgo.Broker) (R, error), missing *Failures) Results[int32, R] {
	results, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (Results[int32, R], error) {
		brokers, err := Hedged(ctx, c.Admin.ListBrokers)
		if err != nil {
			return nil, err
		}
		nodes := make(map[int32][]int32)
		for _, id := range brokers.NodeIDs() {
			nodes[id] = nil
		}

		results := AskNodes(nodes, func(node int32, _ []int32) Results[int32, R] {
			resp, err := ask(ctx, c.Kafka.Broker(int(node)))
			return Results[int32, R]{node: {resp, err}}
		})
		for _, id := range brokers.NodeIDs() {
			if isTransient(results[id].Err) {
				return results, results[id].Err
			}
		}
		return results, nil
	})

	if results == nil {
		missing.Add(err, "list the nodes")
	}
	return results
}

// AddAges fills in the ages of the open transactions in list, and adds those that it could not get
// to missing.
func (l *Leaders) AddAges(ctx context.Context, list []ListedTransaction, missing *Failures) {
	set := make(GroupSet)
	for _, t := range list {
		if t.Open() {
			set[t.Coordinator] = append(set[t.Coordinator], t.ID)
		}
	}
	described := l.describeTransactions(ctx, set, false)
	for i, t := range list {
		if d := described[t.ID]; !errors.Is(d.Err, ErrNoTransactionalID) { // expired since it was listed
			list[i].Age = d.Value.Age
			missing.Add(d.Err, "describe transactional ID %.200q", t.ID)
		}
	}
}

// DescribeTransactions describes transactional IDs, and creates none. The error for an unknown one
// is ErrNoTransactionalID.
func (l *Leaders) DescribeTransactions(ctx context.Context, ids ...string) Results[string, Transaction] {
	return l.describeTransactions(ctx, GroupSet{AnyCoordinator: ids}, true)
}

func (l *Leaders) describeTransactions(ctx context.Context, set GroupSet, withTopics bool) Results[string, Transaction] {
	described := AskCoordinators(ctx, l.c, kmsg.ACLOperationDescribe, set, func(ctx context.Context, page []string) (Results[string, Transaction], error) {
		got := make(Results[string, Transaction], len(page))
		for _, shard := range l.c.Kafka.RequestSharded(ctx, &kmsg.DescribeTransactionsRequest{TransactionalIDs: page}) {
			if shard.Err != nil {
				for _, id := range shard.Req.(*kmsg.DescribeTransactionsRequest).TransactionalIDs {
					got[id] = Result[Transaction]{Err: shard.Err}
				}
				continue
			}

			for _, s := range shard.Resp.(*kmsg.DescribeTransactionsResponse).TransactionStates {
				if !withTopics { // each transaction can have 10,000 partitions
					s.Topics = nil
				}
				got[s.TransactionalID] = Result[Transaction]{transactionOf(s, shard.Meta.NodeID, l.now()), kerr.ErrorForCode(s.ErrorCode)}
			}
		}
		return got, nil
	})

	for id, d := range described {
		switch {
		case errors.Is(d.Err, kerr.TransactionalIDNotFound):
			described[id] = Result[Transaction]{Err: ErrNoTransactionalID}
		case errors.Is(d.Err, kerr.CoordinatorNotAvailable): // Simplify would name the offsets topic
			described[id] = Result[Transaction]{Err: ErrNoTransactionCoordinator}
		}
	}
	return described
}

func transactionOf(s kmsg.DescribeTransactionsResponseTransactionState, coordinator int32, now time.Time) Transaction {
	t := Transaction{
		ListedTransaction: ListedTransaction{ID: s.TransactionalID, State: txn.State(s.State), ProducerID: s.ProducerID, Coordinator: coordinator},
		Epoch:             s.ProducerEpoch, Timeout: s.TimeoutMillis, Topics: []TransactionTopic{},
	}
	if s.StartTimestamp >= 0 {
		t.Started = new(s.StartTimestamp)
		if t.Open() {
			t.Age = new(max(now.UnixMilli()-s.StartTimestamp, 0))
		}
	}
	for _, topic := range s.Topics {
		t.Topics = append(t.Topics, TransactionTopic{topic.Topic, topic.Partitions})
	}
	return t
}
