//go:build integration

package nodesim

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// never is later than every time of a history.
	never time.Duration = math.MaxInt64 / 2
	// forever is the retention that deletes nothing, and inherited the one that is not set.
	forever   time.Duration = math.MaxInt64
	inherited time.Duration = 0
	// allBrokers is the topic name of the cluster-wide config.
	allBrokers = ""
	// noOffset is what OffsetFetch returns if nothing is committed.
	noOffset = -1
	// noRecord is the value of a fetch at an offset in a gap. No record has it.
	noRecord = 0
	// noResponse is the code of a request whose connection failed.
	noResponse int16 = -100
)

// topicID identifies an incarnation: one of the topics that have had the same name.
type topicID [16]byte

func (id topicID) String() string { return fmt.Sprintf("%x", id[:3]) }

// kind is the type of a request.
type kind string

const (
	createTopic    kind = "CreateTopics"
	deleteTopic    kind = "DeleteTopics"
	addPartitions  kind = "CreatePartitions"
	describeTopic  kind = "Metadata"
	alterConfig    kind = "IncrementalAlterConfigs"
	describeConfig kind = "DescribeConfigs"
	produce        kind = "Produce"
	fetch          kind = "Fetch"
	deleteRecords  kind = "DeleteRecords"
	commitOffset   kind = "OffsetCommit"
	fetchOffset    kind = "OffsetFetch"
	// An op of these kinds is about one record, or one partition, of a share group.
	shareDelivery kind = "share delivery"
	shareAck      kind = "share acknowledgment"
	shareReset    kind = "share reset"
	// An operator's request for a held key. One that has changed nothing is not in the history.
	shareRetry kind = "share retry"
	shareSkip  kind = "share skip"
	// shareDrained is a read like fetch, once the group has finished all below highWatermark.
	shareDrained kind = "share drain"
	// The checker ignores these kinds, which explain a failure to its reader.
	coordinate kind = "coordinator request"
	delayed    kind = "delayed request"
)

// config is what one request writes to a topic or to all brokers. Every write has its own version,
// stored as the segment age, so a read identifies the write that it saw.
type config struct {
	version   int64 // 0: never written
	retention time.Duration
}

// leadership is what Metadata says about a partition.
type leadership struct {
	leader nodeID // -1: none
	epoch  int32
	inSync int // size of the ISR
}

// op is a request and its response.
type op struct {
	kind       kind
	node       nodeID
	start, end time.Duration
	code       int16
	// final marks a read made after all faults healed and all nodes caught up: it is not stale.
	final bool
	// round is the same for the final reads of a topic's partitions between which no client writes.
	round  int64
	detail string // coordinate, delayed

	topic     string
	id        topicID // from the request or the response; zero if the request went by name
	partition int32
	group     string

	config   config       // createTopic, alterConfig, describeConfig
	replicas [][]nodeID   // createTopic, describeTopic
	leaders  []leadership // describeTopic
	count    int          // addPartitions: the new total; shareDelivery, shareAck: the delivery count
	// offset is the result of produce and fetchOffset, the argument of deleteRecords and
	// commitOffset, and the first offset that a fetch returned.
	offset    int64
	value     int64         // produce: unique, except for retries
	timestamp time.Duration // produce: the record's, on the history's time axis

	key         string       // produce: the record key
	tombstone   bool         // produce
	transaction *transaction // produce; nil: none

	logStart, highWatermark int64   // fetch
	values                  []int64 // fetch: from offset on

	member string        // shareDelivery, shareAck
	ack    share.AckType // shareAck
	// For the shareAck of a slow worker: whether it has tried the record, and whether the lock may
	// have ended before it made the acknowledgment.
	tried, late bool

	letters []deadLetter // shareDrained
}

func (o *op) ok() bool    { return o.code == 0 }
func (o *op) isAck() bool { return o.kind == produce && o.ok() }

// promisedAt returns since when the client may rely on what a request has seen. For a transactional
// record that is the acknowledgment of the commit.
func (o *op) promisedAt() time.Duration {
	switch {
	case o.transaction == nil:
		return o.end
	case o.transaction.outcome == commitAcknowledged:
		return o.transaction.committedAt
	}
	return never
}

// transaction is what a client knows about one of its transactions.
type transaction struct {
	producer    batch.ProducerID
	began       time.Duration
	outcome     outcome
	committedAt time.Duration // when the commit was acknowledged
}

type outcome int

const (
	neverCommitted outcome = iota // the client has not asked for a commit
	undecided                     // the client has asked, without success
	commitAcknowledged
)

func (t *transaction) String() string {
	outcomes := map[outcome]string{neverCommitted: "never committed", undecided: "undecided", commitAcknowledged: "committed at " + seconds(t.committedAt)}
	return fmt.Sprintf("transaction of %s (%s)", seconds(t.began), outcomes[t.outcome])
}

// rejected reports whether the response guarantees that the request had no effect. Every other
// failed request is undecided: it may take effect at any later time.
func (o *op) rejected() bool {
	switch o.kind {
	case createTopic:
		return o.code == kerr.TopicAlreadyExists.Code
	case deleteTopic:
		return o.id == topicID{} && !o.ok() && o.code != noResponse // the name was not resolved
	case deleteRecords:
		return o.code == kerr.OffsetOutOfRange.Code
	case commitOffset:
		return o.code == kerr.UnknownTopicOrPartition.Code || o.code == kerr.UnknownTopicID.Code
	}
	return false
}

// nodeStart is the start of a broker process.
type nodeStart struct {
	at       time.Duration
	node     nodeID
	settings staticSettings
}

// clockStep sets how far a node's wall clock is off from then on.
type clockStep struct {
	at   time.Duration
	node nodeID
	skew time.Duration
}

// loss is a range of offsets that a recovery command has named, and the operator has confirmed.
type loss struct {
	since, at   time.Duration // the loss concerns what clients saw in this period
	topic       string
	partition   int32
	first, next int64 // next is math.MaxInt64 for the end of the log

	// transactionsOf, if set, limits the loss to the transactional records of some producers.
	transactionsOf func(batch.ProducerID) bool
	// copy, if set, is the only place at which a listed duplicate may have its other copy.
	copy *place
}

// losses are the ranges that plans have listed for one reason.
type losses []loss

// covers reports whether the loss excuses what a request had seen at an offset.
func (l loss) covers(o *op, offset int64) bool {
	if l.transactionsOf != nil && (o.transaction == nil || !l.transactionsOf(o.transaction.producer)) {
		return false
	}
	return l.since <= o.promisedAt() && o.start < l.at && o.topic == l.topic && o.partition == l.partition && l.first <= offset && offset < l.next
}

// note is a line of text with its time.
type note struct {
	at   time.Duration
	text string
}

// history is everything that the clients did and saw, and the settings and clocks of the nodes.
// Times count from the start of the cluster. All lists but ops are in time order.
type history struct {
	ops      []*op
	starts   []nodeStart
	steps    []clockStep
	losses   losses
	notes    []note      // faults and phases
	failures []note      // found while running
	broken   []violation // found by the operator or the clients of a drill
	// For drills: the topics' features, and what confirmed plans have listed besides losses.
	features   map[string]*feature
	duplicates losses          // records that have a copy, or lose their idempotency keys
	undone     losses          // records whose keys may get older values back
	tears      []time.Duration // when a plan said that it tears transactions
	// For share groups. givenUp is losses without the effects of restores.
	deadLetterTopic string
	rewinds         []time.Duration // when a command may have lost delivery state
	givenUp         losses
	policies        map[string]queuePolicy // by topic
	disturbances    []disturbance
	// For the liveness checker, in runs that always have a healthy majority.
	waits    []wait
	episodes []episode
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.3f", d.Seconds()) }

// formatRetention returns the value of retention.ms.
func formatRetention(d time.Duration) string {
	switch d {
	case forever:
		return "-1"
	case inherited:
		return "unset"
	}
	return strconv.FormatInt(d.Milliseconds(), 10)
}

func (c config) String() string {
	return fmt.Sprintf("version %d retention.ms=%s", c.version, formatRetention(c.retention))
}

func (o *op) String() string {
	target := cmp.Or(o.topic, "(all brokers)")
	if o.id != (topicID{}) {
		target += "#" + o.id.String()
	}
	var request, response string
	switch o.kind {
	case createTopic:
		request = fmt.Sprint(" ", o.replicas, " ", o.config)
	case addPartitions:
		request = fmt.Sprint(" to ", o.count)
	case describeTopic:
		response = fmt.Sprint(o.replicas, " leader, epoch, ISR size ", o.leaders)
	case alterConfig:
		request = fmt.Sprint(" ", o.config)
	case describeConfig:
		response = o.config.String()
	case produce:
		request = fmt.Sprintf("/%d value %d timestamp %s", o.partition, o.value, seconds(o.timestamp))
		if o.key != "" {
			request += " key " + o.key
		}
		if o.tombstone {
			request += " tombstone"
		}
		if o.transaction != nil {
			request += fmt.Sprint(" in the ", o.transaction)
		}
		response = fmt.Sprint("offset ", o.offset)
	case coordinate, delayed:
		request = " of " + o.detail
	case shareDelivery:
		request = fmt.Sprintf("/%d offset %d value %d count %d to %s", o.partition, o.offset, o.value, o.count, o.member)
	case shareAck:
		request = fmt.Sprintf("/%d offset %d value %d count %d type %d by %s", o.partition, o.offset, o.value, o.count, o.ack, o.member)
		if o.tried {
			request += ", tried"
		}
		if o.late {
			request += ", late"
		}
	case shareReset:
		request = fmt.Sprintf("/%d to offset %d", o.partition, o.offset)
	case shareRetry, shareSkip:
		request = fmt.Sprintf("/%d offset %d", o.partition, o.offset)
	case shareDrained:
		request = fmt.Sprintf("/%d up to offset %d", o.partition, o.highWatermark)
		response = fmt.Sprint("dead letters ", o.letters)
	case fetch:
		request = fmt.Sprint("/", o.partition)
		response = fmt.Sprintf("log start %d, high watermark %d", o.logStart, o.highWatermark)
	case deleteRecords:
		request = fmt.Sprintf("/%d before %d", o.partition, o.offset)
	case commitOffset:
		request = fmt.Sprintf("/%d group %s offset %d", o.partition, o.group, o.offset)
	case fetchOffset:
		request = fmt.Sprintf("/%d group %s", o.partition, o.group)
		response = fmt.Sprint("offset ", o.offset)
	}
	switch {
	case o.code == noResponse:
		response = "no response"
	case !o.ok():
		response = kerr.TypedErrorForCode(o.code).Message
	}
	return fmt.Sprintf("%s-%s %v %s %s%s: %s", seconds(o.start), seconds(o.end), o.node, o.kind, target, request, cmp.Or(response, "ok"))
}

// format lists the faults, and the requests that keep selects, in the order of their start.
func (h *history) format(keep func(*op) bool) string {
	var lines []note
	for _, n := range slices.Concat(h.notes, h.failures) {
		lines = append(lines, note{n.at, seconds(n.at) + " == " + n.text})
	}
	for _, s := range h.starts {
		lines = append(lines, note{s.at, fmt.Sprintf("%s == %v starts with log.retention.ms=%s, offsets retention %v",
			seconds(s.at), s.node, formatRetention(s.settings.records), s.settings.offsets)})
	}
	for _, s := range h.steps {
		lines = append(lines, note{s.at, fmt.Sprintf("%s == the clock of %v is off by %d days", seconds(s.at), s.node, s.skew/day)})
	}
	for _, o := range h.ops {
		if keep(o) {
			lines = append(lines, note{o.start, o.String()})
		}
	}
	slices.SortStableFunc(lines, func(a, b note) int { return cmp.Compare(a.at, b.at) })
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(line.text + "\n")
	}
	return text.String()
}
