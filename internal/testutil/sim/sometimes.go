package sim

import (
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

// Counters of rare situations that some seeds must reach.
const (
	leaderAgain          = "leaders deposed with an uncommitted tail that led again"
	leaderAgainTruncated = "leaders that led again after that tail was truncated"
	producersExpired     = "producers expired or evicted"
	expiryWithBatches    = "appends with both batches and expire or evict entries"
	expiryTruncated      = "expire or evict entries overwritten"
	snapshotLed          = "followers that led after a snapshot install"
	snapshotOvertaken    = "snapshots overtaken by retention while in flight"
	falseNodeDown        = "voters that alone saw a healthy leader as down"
	readsDropped         = "ReadIndex calls failed by a step-down"
	inheritedAcked       = "retries acknowledged from an earlier leader's tail"
	windowsMoved         = "windows of five retried on another leader"
	ackedWithoutOffset   = "retries from before a leader change acknowledged without an offset"
	retriesWithTime      = "retries acknowledged with a log append time"
	reusesAcknowledged   = "batches with reused sequences acknowledged and not stored"
	reusesOfRemoved      = "sequences of removed batches reused and recognized"
	reusesRejected       = "batches with reused sequences rejected"
	restampedRetries     = "retries with new timestamps recognized"
	changedRetries       = "retries with other headers or values recognized"
	resendsFound         = "new epochs that begin with a stored record"
	wrapped              = "batches after which the sequence wraps"
	leaderFull           = "full disks of leaders"
	leaderStalled        = "stalled disks of leaders"
	newerLogOffline      = "replicas offline because of a newer log"
	corruptAtOpen        = "replicas that failed to open because of corruption"
	corruptAtRuntime     = "corruption found at run time"
	untimedExpired       = "segments deleted by their append time"
	exitAsleep           = "processes that ended with sleeping replicas"
	nodeDownAsleep       = "nodes seen as down by sleeping replicas"
	cutAsleep            = "network partitions of sleeping replicas"
	entriesOverlapped    = "appends sent with several catch-up rounds under way"
	partsOverlapped      = "file parts sent with several catch-up rounds under way"
	drills               = "faults injected into a sleeping cluster after healing"
)

// Counters of the situations of moves and repairs that some seeds must reach.
const (
	promotions       = "learners promoted"
	grownFromOne     = "partitions grown or moved from one voter"
	shrunkToOne      = "partitions shrunk to one voter"
	metadataGrown    = "metadata groups grown or moved from one voter"
	metadataMoved    = "other changes of the metadata group's voters"
	movesCanceled    = "moves canceled"
	jointInherited   = "joint configurations left by a later leader"
	leadersOvertaken = "leaders overtaken in the middle of a round"
	reportsOutdated  = "reports of an old revision"
	staleMetadata    = "replicas kept or not created because of old metadata"
	replicasDeleted  = "replicas deleted after their tombstone"
	replicasSetAside = "replicas set aside for a rebuild"
	nodesRemoved     = "nodes decommissioned"
	disksReplaced    = "empty disks admitted"
	disksRejected    = "empty disks rejected to keep a majority"
	disksReturned    = "retired disks that returned"
	disksExpelled    = "processes that learned of their disk's retirement"
	entriesPatched   = "entries patched"
	snapshotsPatched = "snapshots patched"
	rebuildsAsked    = "rebuilds requested after failed patches"
	allCopiesCorrupt = "partitions with corruption in every replica"
)

// Counters of the situations of compaction that some seeds must reach.
const (
	segmentsTrimmed   = "segments trimmed to erase deleted records"
	passesDone        = "cleaner passes completed"
	passesInterrupted = "cleaner passes interrupted by a snapshot or a deletion"
	passesFailed      = "cleaner passes failed by the disk"
	passesCrashed     = "crashes during a cleaner pass"
	marksLowered      = "marks lowered by a leader that had not cleaned"
	readsWithheld     = "reads withheld by a leader that had not cleaned"
	restoresAcross    = "compacted partitions read to the end from several replicas"
	ledAfterEntries   = "replicas that missed a tombstone's lifetime, got the entries and led"
	ledAfterPrefix    = "replicas that missed a tombstone's lifetime, got a snapshot and led"
)

// Counters of the situations of idempotency keys that some seeds must reach.
const (
	droppedWithOffset    = "batches of duplicates with their originals' offsets"
	droppedWithoutOffset = "batches of duplicates without an offset"
	anonymousDropped     = "batches of duplicates without a producer ID"
	leadingGaps          = "batches stored without their first record"
	trailingGaps         = "batches stored without their last record"
	repeatsInBatch       = "batches that repeat a key of their own"
	conflictsDropped     = "batches with a dropped conflict"
	uncheckedCounted     = "batches counted with unchecked records and no new key"
	droppedRetried       = "retries of batches of duplicates"
	mixedRetried         = "retries of batches stored with gaps"
	keysRejected         = "batches rejected for a conflict or a missing key"
	keysFull             = "batches rejected at dedup.keys.max"
	keysExpired          = "keys expired"
	keysEvicted          = "keys evicted"
	keysOfOldSource      = "keys removed by a change of dedup.by or dedup.header"
	keysLearned          = "keys learned from stored records"
	learningResumed      = "steps of learning by a later leader"
	keysRenewed          = "batches with a key from below the floor"
	staleKeySettings     = "batches decided by newer key settings than their leader's"
	framesVoid           = "keys frames committed without their batch"
	hashedLater          = "partitions with keys that switched to keyed checksums"
	reusesStored         = "batches with reused sequences decided by their keys"
	reusesOfDuplicates   = "sequences of batches with duplicates reused and recognized"
	runsRead             = "lookups in key runs"
	runsMerged           = "merges and removals of key runs"
	runsStruck           = "faults aimed at a flush or merge of keys"
	runsInstalled        = "snapshots installed with key runs"
	runsAhead            = "snapshots installed with key runs ahead of their base"
)

var keySituations = []string{
	droppedWithOffset, droppedWithoutOffset, anonymousDropped, leadingGaps, trailingGaps, repeatsInBatch, conflictsDropped, droppedRetried,
	mixedRetried, keysRejected, keysFull, keysExpired, keysEvicted, keysOfOldSource, keysRenewed, staleKeySettings, framesVoid,
	runsRead, runsMerged, runsStruck, runsInstalled, runsAhead, uncheckedCounted, hashedLater, reusesStored, reusesOfDuplicates,
	keysLearned, learningResumed,
}

// Counters of the situations of topic scope that some seeds must reach.
const (
	roundsShared       = "rounds for several batches"
	roundsStruck       = "faults aimed at a round or a commit of keys"
	intentsKept        = "queries that met the intent of a lower partition"
	intentsCanceled    = "queries that met the intent of a higher partition"
	deposedAsked       = "queries that reached a deposed leader"
	deposedReplied     = "unconfirmed replies of a deposed leader"
	secretsShared      = "queries with the secret of their recipient"
	secretsDiffer      = "queries with the fingerprints of another secret"
	countsStale        = "queries rejected with a stale partition count"
	runsSearched       = "searches of key runs for a query or a lookup"
	callsCut           = "queries and replies lost on a broken link"
	callsTimedOut      = "queries that timed out"
	repliesLate        = "replies after their timeout or term"
	holdersBelowMinISR = "replies of a holder below min.insync.replicas"
	partitionsLeftOut  = "rounds without an unavailable partition"
	keysUnchecked      = "batches rejected because of another partition"
	gapsAcross         = "batches stored without a record that another partition holds"
	droppedWhileEmpty  = "batches of duplicates in an empty partition"
	heldBeforeSwitch   = "originals in another partition from before a switch of scope"
	heldBeforeGrowth   = "originals in another partition from before an added partition"
	heldInOtherCase    = "originals in another partition with a header in another case"
	movedAfterExpiry   = "keys added after they expired in another partition"
	movedAfterEviction = "keys added after another partition evicted them"
	conflictsAcross    = "dead letters with an original in another partition"
	conflictsOversized = "batches rejected for the size of a dead letter"
	lookupsFound       = "lookups that found their key"
	lookupsMissed      = "lookups that found no key"
	topicDrills        = "races and outages arranged after healing"
)

var topicSituations = []string{
	roundsShared, roundsStruck, intentsKept, intentsCanceled, deposedAsked, countsStale, runsSearched, callsCut, callsTimedOut,
	repliesLate, holdersBelowMinISR, partitionsLeftOut, keysUnchecked, gapsAcross, droppedWhileEmpty, heldBeforeSwitch,
	heldBeforeGrowth, heldInOtherCase, movedAfterExpiry, movedAfterEviction, conflictsAcross, conflictsOversized, lookupsFound,
	lookupsMissed, topicDrills, deposedReplied, secretsShared, secretsDiffer,
}

// Counters of the situations of transactions that some seeds must reach.
const (
	txnsCommitted      = "transactions committed"
	gapsChecked        = "gaps that the model confirmed"
	txnsAborted        = "transactions aborted"
	txnsTimedOut       = "transactions timed out"
	txnsInherited      = "leaders elected with open transactions"
	txnsInstalled      = "snapshots installed with open transactions"
	txnRecordsLost     = "coordinator failovers that lost uncommitted records"
	txnDeposedAsked    = "requests that reached a deposed coordinator"
	txnWaitsEnded      = "requests that waited too long for markers"
	txnEndsRefused     = "EndTxn requests refused on an old connection"
	txnZombiesFenced   = "zombie producers fenced"
	txnEpochsExhausted = "producer IDs replaced after epoch 32766"
	txnIDsExpired      = "transactional IDs expired"
	txnJoinsOvertaken  = "joins overtaken by their transaction's marker"
	txnJoinsOutlived   = "joins that outlived their leader's term"
	txnMarkersRepeated = "markers of transactions that were not open"
	txnMarkersLate     = "markers that met another transaction of their producer"
	txnMarkersFetched  = "markers written after a leader asked for the outcome"
	txnOrphansAborted  = "transactions aborted because no coordinator knew them"
	txnBeginsDeleted   = "transactions that ended after their beginning was deleted"
	txnRepeatsRejected = "batches rejected for the sequences of an ended transaction"
	txnBatchesStrayed  = "delayed batches of old clients stored in a later transaction"
	txnFramesRead      = "read_committed reads that needed an aborted frame"
	txnFollowerReads   = "read_committed reads of aborted batches from a follower"
	txnTargetsHeld     = "compaction targets raised while a transaction was open"
)

var txnVerdicts = [...]string{txnrules.Committed: txnsCommitted, txnrules.Aborted: txnsAborted, txnrules.TimedOut: txnsTimedOut}

var txnSituations = []string{
	gapsChecked, txnsCommitted, txnsAborted, txnsTimedOut, txnsInherited, txnsInstalled, txnRecordsLost, txnDeposedAsked,
	txnWaitsEnded, txnEndsRefused, txnZombiesFenced, txnEpochsExhausted, txnIDsExpired, txnJoinsOvertaken, txnJoinsOutlived,
	txnMarkersRepeated, txnMarkersLate, txnMarkersFetched, txnOrphansAborted, txnBeginsDeleted, txnRepeatsRejected,
	txnBatchesStrayed, txnFramesRead, txnFollowerReads, txnTargetsHeld,
}

// Counters of the situations of share groups. Some seeds must reach those in shareSituations.
const (
	shareLastAttempts      = "share groups: last attempts"
	shareExtraAttempts     = "share groups: attempts after a last one whose failure could not be written"
	shareRenewals          = "share groups: locks renewed"
	shareLocksMuted        = "share groups: locks extended by a quota"
	shareLocksLost         = "share groups: records delivered again by another leader"
	shareLimitsReached     = "share groups: deliveries that reached the limit of locks"
	shareFetchesHeldBack   = "share groups: fetches held back by their own locks"
	shareDeliveriesUnsent  = "share groups: committed deliveries that were not sent"
	shareAcksRejected      = "share groups: acknowledgments without the lock"
	shareAcksWithoutSpace  = "share groups: acknowledgments rejected by a full disk"
	shareStaleRequests     = "share groups: requests while the metadata was stale"
	shareDuplicatesSkipped = "share groups: gaps of duplicates finished"
	shareAbortedSkipped    = "share groups: aborted records finished"
	shareCompactedSkipped  = "share groups: compacted offsets finished"
	shareResetsUnfinished  = "share groups: resets with unfinished records"
	shareGroupsRemoved     = "share groups: states removed"
	shareGroupsResumed     = "share groups: parked groups resumed"
	shareGroupsRejected    = "share groups: rejections at the limit of groups"
	shareRepliesOutdated   = "share groups: replies overtaken by a reset"
	shareRepliesOutlived   = "share groups: replies that reached a later leadership"
	shareLettersRepeated   = "share groups: dead letters written again"
	shareLettersWaived     = "share groups: failed records finished after their topic was removed"
	sharesInstalled        = "share groups: snapshots installed"
	shareLimitsPassed      = "share groups: records started beyond as many unfinished ones as locks"
	shareDelaysInherited   = "share groups: new leaders that found a delay over"
	sharePausesMet         = "share groups: acquisitions that ended during a pause"

	shareRescans          = "ordered groups: heads finished without a hint"
	shareScansOutdated    = "ordered groups: scans that arrived after a reset"
	shareKeysHeld         = "ordered groups: keys held"
	shareHeadsRetried     = "ordered groups: held keys retried"
	shareHeadsSkipped     = "ordered groups: held keys skipped"
	shareResolutionsVoid  = "ordered groups: retries and skips that came too late"
	shareHeadsGone        = "ordered groups: delivered heads deleted or compacted"
	shareOrdersBegunLater = "ordered groups: orders begun after other records"
	shareOrdersEnded      = "ordered groups: orders ended"
)

func shareOutcome(o share.Outcome) string { return "share groups: records " + o.String() }

var shareSituations = []string{
	shareOutcome(share.Accepted), shareOutcome(share.Rejected), shareOutcome(share.Released), shareOutcome(share.Expired),
	shareOutcome(share.Exhausted), shareOutcome(share.DeadLettered), shareOutcome(share.Deleted),
	shareLastAttempts, shareRenewals, shareLocksMuted, shareLocksLost, shareLimitsReached, shareFetchesHeldBack,
	shareAcksRejected, shareStaleRequests, shareDuplicatesSkipped, shareAbortedSkipped, shareCompactedSkipped,
	shareResetsUnfinished, shareGroupsRemoved, shareRepliesOutdated, shareLettersRepeated, sharesInstalled,
	shareDeliveriesUnsent, shareGroupsResumed, shareLimitsPassed, shareDelaysInherited, sharePausesMet,
	shareRescans, shareScansOutdated, shareKeysHeld, shareHeadsRetried, shareHeadsSkipped, shareResolutionsVoid, shareHeadsGone,
	shareOrdersBegunLater, shareOrdersEnded,
}

// Sometimes names the Result.Counts that must not be 0 over 200 or more seeds and 30 with share
// groups. A situation that is never reached is never checked.
var Sometimes = slices.Concat([]string{
	ackedWithoutOffset, retriesWithTime, reusesAcknowledged, reusesRejected, reusesOfRemoved, restampedRetries, changedRetries, resendsFound,
	leaderAgain, leaderAgainTruncated, producersExpired, expiryWithBatches, expiryTruncated, snapshotLed, snapshotOvertaken, falseNodeDown, readsDropped,
	inheritedAcked, windowsMoved, wrapped, leaderFull, leaderStalled, newerLogOffline, corruptAtOpen, corruptAtRuntime,
	untimedExpired, exitAsleep, nodeDownAsleep, cutAsleep, drills, entriesOverlapped, partsOverlapped,
	promotions, grownFromOne, shrunkToOne, metadataGrown, metadataMoved, movesCanceled, jointInherited,
	leadersOvertaken, reportsOutdated, staleMetadata, replicasDeleted, replicasSetAside, nodesRemoved, disksReplaced, disksRejected, disksReturned,
	disksExpelled, entriesPatched, snapshotsPatched, rebuildsAsked, allCopiesCorrupt,
	segmentsTrimmed,
	passesDone, passesInterrupted, passesFailed, passesCrashed, marksLowered, readsWithheld, restoresAcross, ledAfterEntries, ledAfterPrefix,
	stepCreate, stepPropose, stepApplied, stepRecord, stepReport, stepRetire, stepPatch,
}, walSituations, directSituations, callSituations, freeSituations, keySituations, topicSituations, txnSituations, shareSituations)

func (w *world) countIf(situation string, reached bool) {
	if reached {
		w.counts[situation]++
	}
}

// watchRole records when a replica steps down and when it leads again.
func (m *member) watchRole(before, now partition.Status) {
	w, log := m.process.node.world, m.log.Segments()
	switch {
	case before.Ready && !now.Ready:
		m.recordExpiries()
		if before.NextOffset > before.HighWatermark {
			m.watched.tail = log.LastIndex()
			m.watched.tailTerm, _ = log.Term(m.watched.tail)
		}
	case !before.Ready && now.Ready:
		if m.watched.installed {
			w.counts[snapshotLed]++
			m.watched.installed = false
		}
		if m.watched.tail == 0 {
			return
		}
		w.counts[leaderAgain]++
		if term, err := log.Term(m.watched.tail); err != nil || term != m.watched.tailTerm {
			w.counts[leaderAgainTruncated]++
		}
		m.watched.tail = 0
	}
}

// recordExpiries records the expire and evict entries in the log's uncommitted tail.
func (m *member) recordExpiries() {
	log := m.log.Segments()
	for i := max(m.watched.seen+1, log.FirstIndex()); i <= log.LastIndex(); i++ {
		if e, err := log.Entry(i); err == nil && (e.Kind == seglog.KindExpire || e.Kind == seglog.KindEvict) {
			m.spec.ledger.deposed(i, e.Term)
		}
	}
}

// overtaken counts a snapshot that arrives after the leader's log start offset has passed it.
func (n *network) overtaken(from *process, group raftid.Group, m *pb.Message) {
	if m.GetType() != pb.MsgSnap || from.ended {
		return
	}
	snapshot, err := snapshot.Decode("sent", m.GetSnapshot().GetData(), sections.Schema)
	if r := from.replicas[group]; err == nil && r != nil && r.partition != nil && r.partition.Status().LogStart > snapshot.NextOffset {
		n.world.counts[snapshotOvertaken]++
	}
}

// countFalseNodeDown counts a report that node is down while it is the ready leader of all
// replicas.
func (m *member) countFalseNodeDown(node uint32) {
	w := m.process.node.world
	for _, id := range m.spec.nodes {
		other := w.replica(m.spec, id)
		if other == nil || other.raft.Leadership().Leader != firstReplica(node) || id == node && !other.raft.Leadership().Ready {
			return
		}
	}
	w.counts[falseNodeDown]++
}
