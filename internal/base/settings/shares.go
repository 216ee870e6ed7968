package settings

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// The settings of share groups' dead letters.
const (
	// DeadLetterTopicSetting names a share group's dead-letter topic.
	DeadLetterTopicSetting = "errors.deadletterqueue.topic.name"
	// DeadLetterCopySetting puts a copy of each failed record into its dead letter.
	DeadLetterCopySetting = "errors.deadletterqueue.copy.record.enable"
	// RetryTopicsSetting lists the topics whose dead letters are retried without being named. It needs
	// cluster version 6.
	RetryTopicsSetting = "share.retry.topics"
	// DeadLetterQueueSetting is the topic setting that admits such dead letters.
	DeadLetterQueueSetting  = "errors.deadletterqueue.group.enable"
	deadLetterPrefixSetting = "errors.deadletterqueue.topic.name.prefix"
)

// The settings of share groups that Kafka lacks.
const (
	// ShareBackoffSetting and ShareBackoffMaxSetting delay the next attempt of a record.
	ShareBackoffSetting    = "share.retry.backoff.ms"
	ShareBackoffMaxSetting = "share.retry.backoff.max.ms"
	// ShareFetchRecordsSetting limits the records of one response.
	ShareFetchRecordsSetting = "share.fetch.max.records"
)

// The settings that order and pause a share group's deliveries. Both need cluster version 6.
const (
	ShareOrderSetting  = "share.order"
	SharePausedSetting = "share.paused"
	// OrderByKey is the value of ShareOrderSetting for an ordered queue.
	OrderByKey = "key"
)

// ShareDeliveriesSetting limits the attempts at a record. UnlimitedDeliveries is its value for no limit,
// which needs cluster version 6.
const (
	ShareDeliveriesSetting = "share.delivery.count.limit"
	UnlimitedDeliveries    = -1
)

const (
	shareIsolationSetting = "share.isolation.level"
	shareResetSetting     = "share.auto.offset.reset"
)

// ShareOptions holds the settings of a share group for which no broker setting supplies a default.
type ShareOptions struct {
	Backoff         time.Duration // share.retry.backoff.ms
	BackoffMax      time.Duration // share.retry.backoff.max.ms
	FetchRecords    int           // share.fetch.max.records
	Ordered         bool          // share.order is key
	Paused          bool          // share.paused
	Reset           OffsetReset   // share.auto.offset.reset
	ReadCommitted   bool          // share.isolation.level
	NoRenewal       bool          // share.renew.acknowledge.enable is false
	DeadLetterTopic string        // errors.deadletterqueue.topic.name
	RetryTopics     string        // share.retry.topics
	CopyRecord      bool          // errors.deadletterqueue.copy.record.enable
}

// OffsetReset says where a share group starts in a partition. The zero value means its end.
type OffsetReset struct {
	Earliest bool
	// ByDuration means the first record that is at most Age old.
	ByDuration bool
	Age        time.Duration
}

// shareOptionSettings are the group settings behind ShareOptions.
var shareOptionSettings = []Setting{
	{DeadLetterCopySetting, boolean, "false", 0, 0, dynamic, "", "Whether a share group's dead letter has the key and value of its record. Otherwise it has only headers that name the record. A user that turns it on needs the same ACLs as for errors.deadletterqueue.topic.name.",
		func(v *Values, n int64) { v.Share.CopyRecord = n == 1 }},
	{DeadLetterTopicSetting, text, "", 0, 0, dynamic, "", "Topic for the records that a share group has rejected or has failed to process. It must exist, start with errors.deadletterqueue.topic.name.prefix and have errors.deadletterqueue.group.enable=true. The user that sets it needs WRITE on it and READ on the topics that the group reads, and failed records wait while that user lacks them. Empty: a rejected record is only skipped, and the attempts at the others do not end unless share.delivery.count.limit is set.",
		putText},
	{shareResetSetting, text, "earliest", 0, 0, dynamic, "", "Where a share group starts in the partitions that exist when it first subscribes to a topic. by_duration:PT1H starts with the records of the last hour. Partitions that are added later start at offset 0, and so do topics that are created or recreated later.",
		putOffsetReset},
	{shareIsolationSetting, text, "read_committed", 0, 0, dynamic, "", "read_committed: a share group skips aborted records, and waits for open transactions.",
		func(v *Values, n int64) { v.Share.ReadCommitted = n == 1 }},
	{ShareOrderSetting, text, "none", 0, 0, dynamic, "", "key: a share group gets the records of each record key in a partition one at a time, in order. A record that is rejected or fails its last attempt then holds its key until an operator retries or skips it. A change takes effect in a partition once the records that the group has started there are finished. It needs cluster version 6.",
		func(v *Values, n int64) { v.Share.Ordered = n == 1 }},
	{SharePausedSetting, boolean, "false", 0, 0, dynamic, "", "Whether deliveries to a share group are stopped. Its members can still acknowledge the records that they have, and the other records use up no attempts. It needs cluster version 6.",
		func(v *Values, n int64) { v.Share.Paused = n == 1 }},
	{"share.renew.acknowledge.enable", boolean, "true", 0, 0, dynamic, "", "Whether the members of a share group may renew their locks.",
		func(v *Values, n int64) { v.Share.NoRenewal = n == 0 }},
	{ShareBackoffSetting, integer, "5000", 0, math.MaxInt32, dynamic, "", "Delay before a released or expired record is delivered again. It doubles after each further attempt, and each record waits up to a fifth longer, so that the records of an outage do not all return at once. Other records are delivered meanwhile.",
		putDuration(func(v *Values) *time.Duration { return &v.Share.Backoff }, time.Millisecond)},
	{ShareBackoffMaxSetting, integer, "300000", 1, math.MaxInt32, dynamic, "", "Limit up to which the delay of share.retry.backoff.ms doubles. At or below that setting, every delay is the same as the first.",
		putDuration(func(v *Values) *time.Duration { return &v.Share.BackoffMax }, time.Millisecond)},
	{RetryTopicsSetting, text, "", 0, 0, dynamic, "", "Topics whose dead letters `oncemq group retry --all` retries. `oncemq group create` adds its topics. A member can make a dead letter of a record from any topic that it may read, but cannot change this list. Empty: the topics to which all members subscribe, or without members, the group's only topic. It needs cluster version 6.",
		putText},
	{ShareFetchRecordsSetting, integer, "0", 0, math.MaxInt32, dynamic, "", "Maximum number of records that a member of a share group gets in one response, even if that splits a batch. A member has one response from each node at a time. 0: as many as the client asks for.",
		putNumber(func(v *Values) *int { return &v.Share.FetchRecords })},
}

var deadLetterQueueSetting = Setting{
	Name: DeadLetterQueueSetting, Type: boolean, Default: "false", Dynamic: dynamic,
	Help: "Whether share groups may write their dead letters to this topic. max.message.bytes does not limit a single dead letter.",
	put:  func(v *Values, n int64) { v.DeadLetterQueue = n == 1 },
}

var defaultShareOptions = func() ShareOptions {
	var v Values
	for _, s := range shareOptionSettings {
		_ = s.set(&v, s.Default) // a test validates the defaults
	}
	return v.Share
}()

// ForShareGroup returns v with a share group's overrides applied, which may be nil, and with the notes
// of ShareDefaults.Note among them. They are clamped as by GroupTiming.
func (v *Values) ForShareGroup(own map[string]string) Values {
	g := *v
	g.Share = defaultShareOptions
	if len(own) == 0 {
		return g
	}

	g = g.apply(groups, own)
	if g.ShareDeliveries != UnlimitedDeliveries {
		g.ShareDeliveries = min(max(g.ShareDeliveries, v.ShareDeliveriesMin), v.ShareDeliveriesMax)
	}
	g.ShareLocks = min(max(g.ShareLocks, v.ShareLocksMin), v.ShareLocksMax)
	g.ShareLockDuration = min(max(g.ShareLockDuration, v.ShareLockDurationMin), v.ShareLockDurationMax)
	g.ShareSession = min(max(g.ShareSession, v.ShareSessionMin), v.ShareSessionMax)
	g.ShareHeartbeat = min(max(g.ShareHeartbeat, v.ShareHeartbeatMin), v.ShareHeartbeatMax)
	if g.ShareHeartbeat >= g.ShareSession {
		g.ShareSession, g.ShareHeartbeat = v.ShareSession, v.ShareHeartbeat
	}
	return g
}

// checkShareLimits is checkTimeouts for share groups.
func (v Values) checkShareLimits(prefix string) error {
	for _, l := range []struct {
		name             string
		value, low, high int64
	}{
		{"session.timeout.ms", v.ShareSession.Milliseconds(), v.ShareSessionMin.Milliseconds(), v.ShareSessionMax.Milliseconds()},
		{"heartbeat.interval.ms", v.ShareHeartbeat.Milliseconds(), v.ShareHeartbeatMin.Milliseconds(), v.ShareHeartbeatMax.Milliseconds()},
		{"record.lock.duration.ms", v.ShareLockDuration.Milliseconds(), v.ShareLockDurationMin.Milliseconds(), v.ShareLockDurationMax.Milliseconds()},
		{"delivery.count.limit", v.ShareDeliveries, v.ShareDeliveriesMin, v.ShareDeliveriesMax},
		{"partition.max.record.locks", v.ShareLocks, v.ShareLocksMin, v.ShareLocksMax},
	} {
		if l.value != UnlimitedDeliveries && (l.value < l.low || l.value > l.high) { // no other value can be negative
			return fmt.Errorf("%sshare.%s (%d) must be from group.share.min.%[2]s (%[4]d) to group.share.max.%[2]s (%[5]d)",
				prefix, l.name, l.value, l.low, l.high)
		}
	}

	if v.ShareHeartbeat >= v.ShareSession {
		return fmt.Errorf("%sshare.heartbeat.interval.ms (%d) must be less than %[1]sshare.session.timeout.ms (%[3]d)",
			prefix, v.ShareHeartbeat.Milliseconds(), v.ShareSession.Milliseconds())
	}
	return nil
}

// CheckDeadLetterQueue returns an error unless share groups may write dead letters to a topic. v
// holds the broker settings, and own the topic's overrides.
func (v Values) CheckDeadLetterQueue(topic string, own map[string]string) error {
	if !strings.HasPrefix(topic, v.DeadLetterPrefix) {
		return fmt.Errorf("the name of topic %q does not start with %s (%q)", topic, deadLetterPrefixSetting, v.DeadLetterPrefix)
	}
	if !v.ForTopic(own).DeadLetterQueue {
		return fmt.Errorf("topic %q does not have %s=true", topic, DeadLetterQueueSetting)
	}
	return nil
}

const topicNameAllowed = "up to 249 ASCII letters, digits, dots, underscores and hyphens"

func checkTopicPrefix(prefix string) error {
	illegal := func(r rune) bool { return !isLetter(r) && (r < '0' || r > '9') && !strings.ContainsRune("._-", r) }
	if len(prefix) > 249 || strings.ContainsFunc(prefix, illegal) {
		return errors.New("must be " + topicNameAllowed)
	}
	return nil
}

func checkDeadLetterTopic(name string) error {
	if strings.HasPrefix(name, "__") {
		return errors.New("must not start with __")
	}
	return checkTopicPrefix(name)
}

func checkTopicList(value string) error {
	if len(value) > valueBytesMax {
		return errTooLong
	}
	for name := range strings.SplitSeq(value, ",") {
		if checkTopicPrefix(strings.TrimSpace(name)) != nil {
			return errors.New("must be " + topicListAllowed)
		}
	}
	return nil
}

const topicListAllowed = "topic names, separated by commas"

// The numbers for share.auto.offset.reset that are not an age in milliseconds.
const (
	resetLatest   = -1
	resetEarliest = -2
)

const offsetResetAllowed = "latest, earliest, by_duration:PnDTnHnMn.nS"

func putOffsetReset(v *Values, n int64) {
	v.Share.Reset = OffsetReset{
		Earliest:   n == resetEarliest,
		ByDuration: n >= 0,
		Age:        time.Duration(max(n, 0)) * time.Millisecond,
	}
}

// isoDuration matches the days, hours, minutes and seconds of an ISO 8601 duration, as Java reads it.
var isoDuration = regexp.MustCompile(`(?i)^\+?P(?:([-+]?\d{1,18})D)?` +
	`(?:T(?:([-+]?\d{1,18})H)?(?:([-+]?\d{1,18})M)?(?:([-+]?\d{1,18}(?:[.,]\d{0,9})?)S)?)?$`)

// parseOffsetReset returns the number that putOffsetReset takes.
func parseOffsetReset(value string) (int64, error) {
	switch value {
	case "latest":
		return resetLatest, nil
	case "earliest":
		return resetEarliest, nil
	}

	// The pattern also matches "P" and a trailing "T", which have no number.
	duration, byDuration := strings.CutPrefix(value, "by_duration:")
	parts := isoDuration.FindStringSubmatch(duration)
	if !byDuration || parts == nil || strings.ContainsAny(duration[len(duration)-1:], "PTpt") {
		return 0, errors.New("must be one of " + offsetResetAllowed)
	}

	millis := 0.0
	for i, unit := range []time.Duration{day, time.Hour, time.Minute, time.Second} {
		n, _ := strconv.ParseFloat(strings.Replace(cmp.Or(parts[i+1], "0"), ",", ".", 1), 64) // the pattern admits only numbers
		millis += n * float64(unit.Milliseconds())
	}
	if millis < 0 {
		return 0, errors.New("must not have a negative duration")
	}
	return int64(math.Round(min(millis, maxDurationMillis))), nil
}
