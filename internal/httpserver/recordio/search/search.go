package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/scan"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient"
)

const (
	// stepsMax limits the steps that run at once, and so their connections and Kafka clients.
	stepsMax = 8
	// stepTime is how long a step starts new fetches. Its scanner limits its bytes.
	stepTime = time.Second
	// stepTimeout limits a step together with the wait for its turn.
	stepTimeout = 20 * time.Second
	// stallMax is how long a search waits if no partition can advance. It covers a failover.
	stallMax = 3 * time.Second
	// quotaWaitMax limits how long a page is held back for the fetch quota.
	quotaWaitMax = 15 * time.Second
)

// ToEnd is the end of each partition.
var ToEnd = scan.Start{Kind: scan.StartLast}

// Errors of a search that can be continued from the same cursor.
var (
	ErrStalled      = errors.New("the search cannot continue now")
	ErrSearchesBusy = errors.New("the node is busy with other searches")
)

// Query selects the records in a range that match a filter.
//
// The end of a partition is fixed when the partition is opened: at the first step for the first
// PartitionsMax partitions, unless their leader is down. Partitions that are added later are left
// out.
type Query struct {
	Topic     string
	Partition int32 // or AllPartitions, which has no limit here
	// From is inclusive and To exclusive. A time is compared with the timestamp of each record, so a
	// record without one is outside. StartLast counts in PartitionsMax partitions at a time.
	From, To scan.Start
	// Uncommitted also searches the records of open and aborted transactions.
	Uncommitted bool
	Filter      *recordfilter.Filter
	// Schemas, if not nil, adds the decoded forms to the matches.
	Schemas *schemaregistry.Decoder
	// Fingerprint identifies the parameters of the search. A cursor is valid only with the same one.
	Fingerprint [8]byte
	// Owner is a comparable value that identifies the callers that take their turns as one.
	Owner any
	// Connect waits for a value of Caller.Client, which is valid until release.
	Connect func(ctx context.Context) (_ *adminclient.Client, release func(), err error)
}

// Findings describes one or more steps of a search.
type Findings struct {
	// ScannedBytes counts uncompressed batches.
	ScannedBytes int64
	// Unexamined counts the records in the range that could not be decoded or compared, and so
	// might match.
	Unexamined int64
	// Skipped, unless nil, has a line for each reason why a part of the range will never be searched.
	Skipped error
	// Delayed, unless nil, has a line for each reason why partitions were left for a later step.
	Delayed error
}

// Page is the result of Runner.Search.
type Page struct {
	// Records are sorted by partition and offset.
	Records []*render.Preview
	// Cursor continues the search on any node. It is empty once the search has finished.
	Cursor   string
	Progress Progress
	Findings
}

// Search runs one step of a search from a cursor, or from the start if that is empty, and returns
// up to limit matches. A partition that cannot be searched now keeps its position, and the error is
// ErrStalled if that holds for all that are left. Other errors wrap ErrInvalidCursor,
// ErrOtherSearch, ErrSearchesBusy or those of package recordio or of a request.
func (r *Runner) Search(ctx context.Context, caller *scan.Caller, q Query, from string, limit int) (*Page, error) {
	page := &Page{Records: []*render.Preview{}}
	bytes := 0
	se := searcher{Query: q, runner: r, caller: caller}
	if from != "" {
		var err error
		if se.at, err = parseCursor(from); err != nil {
			return nil, err
		}
	}

	collect := func(ctx context.Context, t *recordclient.Topic, partition int32, e *recordclient.Entry) (keep, error) {
		p := render.NewPreview(partition, e, t.Keys)
		p.Decode(ctx, q.Schemas, render.Encoded(q.Topic, &e.Record))
		return func() (kept, full bool) {
			page.Records = append(page.Records, p)
			bytes += p.Size()
			return true, len(page.Records) >= limit || bytes >= render.PageBytesMax
		}, nil
	}
	if err := se.advance(ctx, stallMax, collect); err != nil {
		return nil, err
	}

	slices.SortStableFunc(page.Records, func(a, b *render.Preview) int { return cmp.Compare(a.Partition, b.Partition) })
	page.Progress = se.at.progress()
	page.Findings = se.findings()

	if !se.at.finished() {
		page.Cursor = se.at.String()
		wait := quotaWaitMax
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, deadline.Sub(se.now())-stepTime)
		}
		se.awaitQuota(ctx, wait)
	}
	return page, nil
}

// collector copies a match into its form in the result. Calls are concurrent. ctx limits the
// wait for a schema. An error is that of ctx or wraps schemaregistry.ErrUnavailable.
type collector func(ctx context.Context, t *recordclient.Topic, partition int32, e *recordclient.Entry) (keep, error)

// keep adds a match to the result if it fits. Calls are serialized, and none follows a full result.
type keep func() (kept, full bool)

// searcher runs the steps of a search. Between them it holds no turn, connection or batch.
type searcher struct {
	Query
	runner *Runner
	caller *scan.Caller
	at     *cursor // nil until the first step

	scannedBytes, unexamined int64
	skipped                  adminclient.Failures
	causes                   int       // of unexamined records, in skipped
	lacksRegistry            bool      // skipped has errNoRegistry
	delayed                  error     // in the latest step
	throttledUntil           time.Time // by the fetch quota
}

func (se *searcher) now() time.Time { return se.runner.source.Now() }

func (se *searcher) findings() Findings {
	return Findings{
		ScannedBytes: se.scannedBytes,
		Unexamined:   se.unexamined,
		Skipped:      se.skipped.Summary(),
		Delayed:      se.delayed,
	}
}

// advance runs steps until one makes progress, or until they have made none for patience.
func (se *searcher) advance(ctx context.Context, patience time.Duration, collect collector) error {
	for began := se.now(); ; {
		advanced, err := se.step(ctx, collect)
		if err != nil || advanced {
			return err
		}
		if se.now().Sub(began) >= patience || !recordclient.Pause(ctx) {
			return fmt.Errorf("%w: %v", ErrStalled, cmp.Or(se.delayed, adminclient.ErrTimedOut)) //nolint:errorlint // the cause must not decide the status
		}
	}
}

// awaitQuota waits until the caller is within its fetch quota, for at most limit. A node would
// delay the next fetch for as long, which could not be told from a frozen node and would hold a
// turn.
func (se *searcher) awaitQuota(ctx context.Context, limit time.Duration) {
	if wait := min(se.throttledUntil.Sub(se.now()), limit); wait > 0 {
		delay.Sleep(ctx, wait)
	}
}

// step is a limited amount of work on a search.
type step struct {
	Query
	*scan.Scanner
	search   *searcher
	at       *cursor
	collect  collector
	deadline time.Time

	mu   sync.Mutex // guards full, search and Notes while nodes are scanned
	full bool       // the result takes no more matches
}

func (se *searcher) newStep(collect collector) *step {
	s := &step{
		Query:    se.Query,
		Scanner:  se.runner.source.NewScanner(se.caller, se.Uncommitted),
		search:   se,
		collect:  collect,
		deadline: se.now().Add(stepTime),
	}
	s.Notes = se.skipped
	return s
}

// step reports whether it has made progress, or has filled the result.
func (se *searcher) step(ctx context.Context, collect collector) (advanced bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	release, err := se.runner.steps.Take(ctx, se.Owner, 1)
	if err != nil {
		return false, ErrSearchesBusy
	}
	defer release()

	s := se.newStep(collect)
	defer s.Close()
	if err := s.begin(ctx); err != nil {
		return false, err
	}

	searched := s.at.progress().Searched
	unplaced := s.at.unplaced()
	if err := s.run(ctx); err != nil {
		return false, err
	}

	moved := s.at.progress().Searched > searched || s.at.unplaced() < unplaced
	advanced = s.full || s.at.finished() || moved
	return advanced, s.end()
}

// begin checks the cursor against the topic, or creates it.
func (s *step) begin(ctx context.Context) error {
	if err := s.Refresh(ctx, s.Topic); err != nil {
		return err
	}

	count := int32(len(s.Metadata.Leaders))
	switch c := s.search.at; {
	case c == nil:
		c = &cursor{topicID: s.Metadata.ID, fingerprint: s.Fingerprint, from: s.From, to: s.To, end: count}
		if s.Partition != scan.AllPartitions {
			if err := s.Metadata.CheckPartition(s.Partition); err != nil {
				return err
			}
			c.first = s.Partition
			c.unopened = s.Partition
			c.end = s.Partition + 1
		}
		s.search.at = c
	case c.fingerprint != s.Fingerprint:
		return ErrOtherSearch
	case c.topicID != s.Metadata.ID:
		return fmt.Errorf("%w: search again without the cursor", recordclient.ErrRecreated)
	case c.end > count: // this node has yet to learn of new partitions
		return fmt.Errorf("the cursor has %d partitions and the topic %d: %w", c.end, count, kerr.LeaderNotAvailable)
	}

	s.at = s.search.at
	for _, sp := range s.at.open {
		sp.Stopped = false
		sp.Err = nil
	}
	return nil
}

// run searches the open partitions, and opens further ones when none of those can advance. It does
// so even after the deadline, since a frozen leader uses up the time of every step.
func (s *step) run(ctx context.Context) error {
	for {
		s.scanOpen(ctx)
		if err := s.passRetention(ctx); err != nil {
			return err
		}

		s.at.open = slices.DeleteFunc(s.at.open, func(sp *recordclient.Span) bool { return sp.Next >= sp.Until })
		canAdvance := slices.ContainsFunc(s.at.open, func(sp *recordclient.Span) bool { return sp.Err == nil })
		if s.full || ctx.Err() != nil || canAdvance {
			return nil
		}

		wave := s.nextWave()
		if len(wave) == 0 {
			return nil
		}
		if err := s.withClient(ctx, func() { s.openWave(ctx, wave) }); err != nil || s.overdue() {
			return err
		}
	}
}

func (s *step) overdue() bool { return !s.search.now().Before(s.deadline) }

var errQuota = errors.New("the search is slowed down by the quota of this user")

// end passes the findings of the step to the searcher.
func (s *step) end() error {
	for _, sp := range s.at.open {
		if sp.Err != nil {
			s.Failures[sp.Partition] = sp.Err
		}
	}

	var delays adminclient.Failures
	for _, partition := range slices.Sorted(maps.Keys(s.Failures)) {
		err := s.Failures[partition]
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return fmt.Errorf("read topic %s: %w", s.Topic, adminclient.Simplify(err))
		}
		delays.Add(err, "cannot search partition %d", partition)
	}
	if s.search.throttledUntil.After(s.search.now()) {
		delays.AddError(errQuota)
	}

	s.search.scannedBytes += s.ScannedBytes()
	s.search.skipped = s.Notes
	s.search.delayed = delays.Summary()
	return nil
}
