package errcode

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/consumer"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

var errDisk = errors.New("disk on fire")

func TestCodesMatchKafka(t *testing.T) {
	for code, name := range map[Code]string{
		UnknownServerError: "UNKNOWN_SERVER_ERROR", OffsetOutOfRange: "OFFSET_OUT_OF_RANGE", CorruptMessage: "CORRUPT_MESSAGE",
		UnknownTopicOrPartition: "UNKNOWN_TOPIC_OR_PARTITION", LeaderNotAvailable: "LEADER_NOT_AVAILABLE",
		NotLeaderOrFollower: "NOT_LEADER_FOR_PARTITION", RequestTimedOut: "REQUEST_TIMED_OUT", MessageTooLarge: "MESSAGE_TOO_LARGE",
		CoordinatorLoadInProgress: "COORDINATOR_LOAD_IN_PROGRESS", InvalidTopic: "INVALID_TOPIC_EXCEPTION",
		NotEnoughReplicas: "NOT_ENOUGH_REPLICAS", NotEnoughAfterAppend: "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
		PreferredNotAvailable: "PREFERRED_LEADER_NOT_AVAILABLE", ElectionNotNeeded: "ELECTION_NOT_NEEDED",
		InvalidRequiredAcks: "INVALID_REQUIRED_ACKS", InvalidTimestamp: "INVALID_TIMESTAMP", UnsupportedVersion: "UNSUPPORTED_VERSION",
		TopicAlreadyExists: "TOPIC_ALREADY_EXISTS", InvalidPartitions: "INVALID_PARTITIONS",
		InvalidReplicationFactor: "INVALID_REPLICATION_FACTOR", InvalidReplicaAssignment: "INVALID_REPLICA_ASSIGNMENT",
		InvalidConfig: "INVALID_CONFIG", NotController: "NOT_CONTROLLER", InvalidRequest: "INVALID_REQUEST", PolicyViolation: "POLICY_VIOLATION",
		OutOfOrderSequenceNumber: "OUT_OF_ORDER_SEQUENCE_NUMBER", InvalidProducerEpoch: "INVALID_PRODUCER_EPOCH",
		TransactionalIDNotAllowed: "TRANSACTIONAL_ID_AUTHORIZATION_FAILED", StorageError: "KAFKA_STORAGE_ERROR",
		FetchSessionIDNotFound: "FETCH_SESSION_ID_NOT_FOUND", InvalidFetchSessionEpoch: "INVALID_FETCH_SESSION_EPOCH",
		FetchSessionTopicIDError: "FETCH_SESSION_TOPIC_ID_ERROR", FencedLeaderEpoch: "FENCED_LEADER_EPOCH",
		ListenerNotFound:   "LISTENER_NOT_FOUND",
		UnknownLeaderEpoch: "UNKNOWN_LEADER_EPOCH", UnsupportedCompressionType: "UNSUPPORTED_COMPRESSION_TYPE",
		OffsetNotAvailable: "OFFSET_NOT_AVAILABLE", InvalidRecord: "INVALID_RECORD", UnknownTopicID: "UNKNOWN_TOPIC_ID",
		UnsupportedSaslMechanism: "UNSUPPORTED_SASL_MECHANISM", IllegalSaslState: "ILLEGAL_SASL_STATE", SaslAuthenticationFailed: "SASL_AUTHENTICATION_FAILED",
		ResourceNotFound: "RESOURCE_NOT_FOUND", DuplicateResource: "DUPLICATE_RESOURCE", UnacceptableCredential: "UNACCEPTABLE_CREDENTIAL",
		TopicAuthorizationFailed: "TOPIC_AUTHORIZATION_FAILED", GroupAuthorizationFailed: "GROUP_AUTHORIZATION_FAILED",
		InvalidTxnState: "INVALID_TXN_STATE", InvalidProducerIDMapping: "INVALID_PRODUCER_ID_MAPPING", ProducerFenced: "PRODUCER_FENCED",
		InvalidTransactionTimeout: "INVALID_TRANSACTION_TIMEOUT", OperationNotAttempted: "OPERATION_NOT_ATTEMPTED",
		UnstableOffsetCommit: "UNSTABLE_OFFSET_COMMIT", TransactionalIDNotFound: "TRANSACTIONAL_ID_NOT_FOUND",
		MismatchedEndpointType: "MISMATCHED_ENDPOINT_TYPE", UnsupportedEndpointType: "UNSUPPORTED_ENDPOINT_TYPE",
		InvalidRecordState: "INVALID_RECORD_STATE", ShareSessionNotFound: "SHARE_SESSION_NOT_FOUND",
		InvalidShareSessionEpoch: "INVALID_SHARE_SESSION_EPOCH", ShareSessionLimitReached: "SHARE_SESSION_LIMIT_REACHED",
	} {
		var e *kerr.Error
		if !errors.As(kerr.ErrorForCode(int16(code)), &e) || e.Message != name {
			t.Errorf("code %d is %v, want %s", code, e, name)
		}
	}
}

// declaredErrors returns the names of a package's exported sentinel errors.
func declaredErrors(t *testing.T, dir string) []string {
	files, err := filepath.Glob(filepath.Join("../..", dir, "*.go"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files in %s: %v", dir, err)
	}
	var names []string
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, source, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range parsed.Decls {
			if group, ok := decl.(*ast.GenDecl); ok && group.Tok == token.VAR {
				for _, spec := range group.Specs {
					for _, name := range spec.(*ast.ValueSpec).Names {
						if strings.HasPrefix(name.Name, "Err") {
							names = append(names, filepath.Base(dir)+"."+name.Name)
						}
					}
				}
			}
		}
	}
	return names
}

const none = Code(-99)

// codeOfError has every exported error of the packages whose errors reach a handler.
var codeOfError = map[string]struct {
	err  error
	code Code
}{
	"raftgroup.ErrNotLeader":           {raftgroup.ErrNotLeader, 6},
	"partition.ErrTooLarge":            {partition.ErrTooLarge, 10},
	"partition.ErrInterrupted":         {partition.ErrInterrupted, none},
	"partition.ErrKeyless":             {partition.ErrKeyless, 87},
	"partition.ErrHandedOver":          {partition.ErrHandedOver, 44},
	"keydedup.ErrTooLarge":             {keydedup.ErrTooLarge, 10},
	"keydedup.ErrSource":               {keydedup.ErrSource, 6},
	"keydedup.ErrUnreplicated":         {keydedup.ErrUnreplicated, none}, // the partition replaces it
	"keydedup.ErrKeyMissing":           {keydedup.ErrKeyMissing, 87},
	"keydedup.ErrKeyConflict":          {keydedup.ErrKeyConflict, 87},
	"partition.ErrNotJoined":           {partition.ErrNotJoined, 19},
	"partition.ErrKeyedTopic":          {partition.ErrKeyedTopic, 87},
	"partition.ErrEndedTransaction":    {partition.ErrEndedTransaction, 45},
	"partition.ErrSequenceReused":      {partition.ErrSequenceReused, 45},
	"keydedup.ErrKeysMixed":            {keydedup.ErrKeysMixed, 87},
	"keydedup.ErrKeyRecords":           {keydedup.ErrKeyRecords, 87},
	"keydedup.ErrTooManyKeys":          {keydedup.ErrTooManyKeys, 19},
	"keydedup.ErrKeysBehind":           {keydedup.ErrKeysBehind, 19},
	"keydedup.ErrKeysUnchecked":        {keydedup.ErrKeysUnchecked, 19},
	"keydedup.ErrProbeLimit":           {keydedup.ErrProbeLimit, 19},
	"keydedup.ErrConflictsUnwritten":   {keydedup.ErrConflictsUnwritten, 19},
	"partition.ErrTimestamp":           {partition.ErrTimestamp, 32},
	"partition.ErrInvalid":             {partition.ErrInvalid, 87},
	"raftgroup.ErrOffline":             {raftgroup.ErrOffline, 56},
	"partition.ErrCorrupt":             {partition.ErrCorrupt, 56},
	"partition.ErrKeysCorrupt":         {partition.ErrKeysCorrupt, 56},
	"partition.ErrDiskFull":            {partition.ErrDiskFull, 56},
	"partition.ErrTooManyProducers":    {partition.ErrTooManyProducers, 19},
	"partition.ErrNotEnoughReplicas":   {partition.ErrNotEnoughReplicas, 19},
	"partition.ErrOriginalUnreadable":  {partition.ErrOriginalUnreadable, 20},
	"raftgroup.ErrLeadershipLost":      {raftgroup.ErrLeadershipLost, 20},
	"controller.ErrOutcomeUnknown":     {controller.ErrOutcomeUnknown, 7},
	"partition.ErrCanceled":            {partition.ErrCanceled, 7},
	"partition.ErrOutOfRange":          {partition.ErrOutOfRange, 1},
	"errcode.ErrNoLeader":              {ErrNoLeader, 5},
	"errcode.ErrElectionNotNeeded":     {ErrElectionNotNeeded, 84},
	"errcode.ErrPreferredNotAvailable": {ErrPreferredNotAvailable, 80},
	// depends on the dedupe decision
	"partition.ErrRejected": {partition.ErrRejected, none},
	// closes the connection
	"raftgroup.ErrStopped":            {raftgroup.ErrStopped, none},
	"raftgroup.ErrNewerLog":           {raftgroup.ErrNewerLog, none},     // stops the process
	"raftgroup.ErrContradicted":       {raftgroup.ErrContradicted, none}, // wrapped in ErrOffline
	"partition.ErrPostponed":          {partition.ErrPostponed, none},    // only for the cleaner
	"metadata.ErrInvalidName":         {metadata.ErrInvalidName, 17},
	"metadata.ErrTopicExists":         {metadata.ErrTopicExists, 36},
	"metadata.ErrUnknownTopic":        {metadata.ErrUnknownTopic, 3},
	"metadata.ErrInvalidPartitions":   {metadata.ErrInvalidPartitions, 37},
	"metadata.ErrInvalidReplication":  {metadata.ErrInvalidReplication, 38},
	"metadata.ErrInvalidAssignment":   {metadata.ErrInvalidAssignment, 39},
	"metadata.ErrInvalidSetting":      {metadata.ErrInvalidSetting, 40},
	"metadata.ErrNotFinalized":        {metadata.ErrNotFinalized, 35},
	"metadata.ErrUnknownNode":         {metadata.ErrUnknownNode, 102},
	"metadata.ErrConflict":            {metadata.ErrConflict, 60},
	"metadata.ErrNoReassignment":      {metadata.ErrNoReassignment, 85},
	"metadata.ErrMajorityAtRisk":      {metadata.ErrMajorityAtRisk, 44},
	"metadata.ErrCannotRecover":       {metadata.ErrCannotRecover, 44},
	"metadata.ErrInvalidCredential":   {metadata.ErrInvalidCredential, 93},
	"metadata.ErrUnknownCredential":   {metadata.ErrUnknownCredential, 91},
	"metadata.ErrTooManyACLs":         {metadata.ErrTooManyACLs, 44},
	"errcode.ErrGroupDenied":          {ErrGroupDenied, 30},
	"errcode.ErrTopicDenied":          {ErrTopicDenied, 29},
	"consumer.ErrInvalidRequest":      {consumer.ErrInvalidRequest, 42},
	"consumer.ErrFencedEpoch":         {consumer.ErrFencedEpoch, 110},
	"consumer.ErrUnreleasedInstance":  {consumer.ErrUnreleasedInstance, 111},
	"consumer.ErrUnsupportedAssignor": {consumer.ErrUnsupportedAssignor, 112},
	"consumer.ErrStaleEpoch":          {consumer.ErrStaleEpoch, 113},
	"consumer.ErrInvalidRegex":        {consumer.ErrInvalidRegex, 128},
	"consumer.ErrCommitVersion":       {consumer.ErrCommitVersion, 35},
	"consumer.ErrDisabled":            {consumer.ErrDisabled, 35},
	"consumer.ErrNoTopics":            {consumer.ErrNoTopics, 14},
	"metadata.ErrMirror":              {metadata.ErrMirror, 44},
	"metadata.ErrLockOut":             {metadata.ErrLockOut, 44},
	"metadata.ErrTooManyUsers":        {metadata.ErrTooManyUsers, 44},
	"metadata.ErrDiskRetired":         {metadata.ErrDiskRetired, none}, // only between nodes
	"errcode.ErrInvalidRequest":       {ErrInvalidRequest, 42},
	// stops the process
	"metadata.ErrNewerVersion":              {metadata.ErrNewerVersion, none},
	"metadata.ErrInvalidTopicID":            {metadata.ErrInvalidTopicID, none},
	"metadata.ErrInvalidNode":               {metadata.ErrInvalidNode, none},
	"metadata.ErrInvalidCluster":            {metadata.ErrInvalidCluster, none},
	"metadata.ErrClusterExists":             {metadata.ErrClusterExists, none},
	"metadata.ErrNoCluster":                 {metadata.ErrNoCluster, none},
	"metadata.ErrProducerIDBlocksExhausted": {metadata.ErrProducerIDBlocksExhausted, none},
}

// Every sentinel error of the packages below the server has a code, or is listed as having none.
func TestEveryErrorHasACode(t *testing.T) {
	declared := slices.Concat(
		declaredErrors(t, "replication/raftgroup"), declaredErrors(t, "replication/partition"),
		declaredErrors(t, "cluster/controller"), declaredErrors(t, "cluster/metadata"), declaredErrors(t, "server/errcode"),
		declaredErrors(t, "consumergroup/consumer"), declaredErrors(t, "replication/keydedup"))
	slices.Sort(declared)
	if listed := slices.Sorted(maps.Keys(codeOfError)); !slices.Equal(declared, listed) {
		t.Errorf("declared errors = %v\nwant this test's table %v", declared, listed)
	}
	for name, x := range codeOfError {
		got, ok := Of(fmt.Errorf("wrapped: %w", x.err))
		if x.code == none && (ok || got != UnknownServerError) || x.code != none && (!ok || got != x.code) {
			t.Errorf("%s: code %d, %v; want %d", name, got, ok, x.code)
		}
	}
	for _, err := range []error{context.DeadlineExceeded, context.Canceled} {
		if got, _ := Of(err); got != RequestTimedOut {
			t.Errorf("%v: %d", err, got)
		}
	}
}

// wantLastValue fails if the enum value after the last one that a test covers has a name.
func wantLastValue(t *testing.T, beyond fmt.Stringer) {
	t.Helper()
	defer func() {
		if recover() == nil {
			t.Errorf("untested %T value %s", beyond, beyond)
		}
	}()
	_ = beyond.String()
}

func TestEveryFaultHasACode(t *testing.T) {
	wantLastValue(t, batch.FaultMirroredProducer+1)
	for f := batch.FaultNone + 1; f <= batch.FaultMirroredProducer; f++ {
		want := map[batch.FaultClass]Code{batch.ClassCorrupt: 2, batch.ClassInvalid: 87, batch.ClassTransactional: 53, batch.ClassTimestamp: 32}[f.Class()]
		if got := OfFault(f); got != want || want == 0 {
			t.Errorf("%s: code %d, want %d", f, got, want)
		}
		if text := FaultMessage(f, batch.Header{}, 1); !strings.HasPrefix(text, f.String()) || strings.Contains(text, "%!") {
			t.Errorf("%s: message = %q, want it well-formed and starting with the fault", f, text)
		}
	}
}

func TestEveryDecisionHasACodeAndAMessage(t *testing.T) {
	wantLastValue(t, dedupe.OutOfOrder+1)
	wantLastValue(t, dedupe.BeforeLeaderChange+1)
	for v := dedupe.Outcome(0); v <= dedupe.OutOfOrder; v++ {
		want := map[dedupe.Outcome]Code{dedupe.Fenced: 47, dedupe.OutOfOrder: 45}[v]
		got, ok := ofDecision(v)
		if ok != (want != 0) || ok && got != want {
			t.Errorf("%s: unexpected code %d, %v", v, got, ok)
		}
	}
	seen := make(map[string]dedupe.Reason)
	for r := dedupe.NoProducer; r <= dedupe.BeforeLeaderChange; r++ {
		text := decisionMessage(dedupe.Decision{Reason: r, Expected: 33, SeenEpoch: 55}, batch.Identity{ID: 11, Epoch: 22, First: 44, Last: 46})
		if !strings.HasSuffix(text, "(producer 11, epoch 22)") || strings.Contains(text, "%!") {
			t.Errorf("%s: %q", r, text)
		}
		if other, again := seen[text]; again {
			t.Errorf("%s and %s have the same message", r, other)
		}
		seen[text] = r
		want := "expected sequence 33, got 44"
		if r == dedupe.OldEpoch {
			want = "expected epoch 55 or later, got 22"
		}
		if rejected := r >= dedupe.OldEpoch && r != dedupe.BeforeLeaderChange; rejected != strings.HasPrefix(text, want) {
			t.Errorf("%s: message = %q, want prefix %q for rejections only", r, text, want)
		}
	}
}

// No response says "not stored" about a batch whose outcome is unknown.
func TestAckCodes(t *testing.T) {
	for _, x := range []struct {
		ack  partition.Ack
		code Code
		ok   bool
	}{
		{partition.Ack{}, 0, true},
		{partition.Ack{Decision: dedupe.Decision{Outcome: dedupe.Duplicate}}, 0, true},
		{partition.Ack{Decision: dedupe.Decision{Outcome: dedupe.Duplicate, Reason: dedupe.BeforeLeaderChange}}, 46, true},
		{partition.Ack{Err: raftgroup.ErrStopped}, -1, false},
		{partition.Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrStopped, errDisk)}, -1, false},
		{partition.Ack{Err: errDisk}, -1, false},
		{partition.Ack{Err: partition.ErrRejected}, -1, false}, // rejected without an outcome
		{partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.Append}}, -1, false},
		{partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.Fenced}}, 47, true},
		{partition.Ack{Err: fmt.Errorf("%w: %w", raftgroup.ErrNotLeader, errDisk)}, 6, true},
		{partition.Ack{Err: raftgroup.ErrOffline}, 56, true},
		{partition.Ack{Err: fmt.Errorf("%w: 1 of 2", partition.ErrNotEnoughReplicas)}, 19, true},
		{partition.Ack{Err: raftgroup.ErrLeadershipLost}, 20, true},
		{partition.Ack{Err: fmt.Errorf("%w: out of space", partition.ErrDiskFull)}, 56, true},
		{partition.Ack{Err: fmt.Errorf("%w: 10 are active", partition.ErrTooManyProducers)}, 19, true},
	} {
		code, text, ok := OfAck(x.ack, batch.Header{})
		if code != x.code || ok != x.ok || ok && (code == 0) != (text == "") {
			t.Errorf("%+v: %d %q %v", x.ack, code, text, ok)
		}
	}
}

// No documented error becomes UNKNOWN_SERVER_ERROR in a produce or read response. Clients treat
// that code as fatal and reset their sequence numbers.
func TestNoDocumentedErrorIsUnknownServerError(t *testing.T) {
	for _, e := range errorCodes {
		if c, text, ok := OfAck(partition.Ack{Err: fmt.Errorf("x: %w", e.err)}, batch.Header{}); !ok || c <= None || text == "" {
			t.Errorf("%v: OfAck = %d %q, want a specific code and a message", e.err, c, text)
		}
		if c := OfRead(e.err); c <= None {
			t.Errorf("%v: OfRead = %d, want a specific code", e.err, c)
		}
	}
}
