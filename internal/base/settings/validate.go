package settings

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// valueBytesMax is the longest value that the cluster metadata stores.
const valueBytesMax = 1024

var errTooLong = fmt.Errorf("must be at most %d bytes long", valueBytesMax)

// compressionTypes are the values of compression.type: producer, then the codecs by number.
var compressionTypes = []string{"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"}

// choices holds the values of each text setting that has an effect. put gets a value's position.
var choices = map[string][]string{
	"authorizer.class.name":      {"", "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "kafka.security.authorizer.AclAuthorizer"},
	"compression.type":           compressionTypes,
	KeyBySetting:                 keySources,
	KeyConflictSetting:           {KeyConflictDrop: "drop", KeyConflictReject: "reject", KeyConflictDeadLetter: DeadLetter},
	KeyHeaderMatchSetting:        {"exact", IgnoreCase},
	KeyScopeSetting:              {"partition", TopicScope},
	PlacementSetting:             placements,
	"dedup.missing":              {"store", "reject"},
	"log.message.timestamp.type": timestampTypes,
	"message.timestamp.type":     timestampTypes,
	migrationPolicy:              {MigrateBoth: "bidirectional", MigrateUp: "upgrade", MigrateDown: "downgrade", MigrateNever: "disabled"},
	SequenceReuseSetting:         {"acknowledge", "reject"},
	shareIsolationSetting:        {"read_uncommitted", "read_committed"},
	ShareOrderSetting:            {"none", OrderByKey},
	"replica.selector.class":     {rackAwareSelector, "org.apache.kafka.common.replica.LeaderSelector"},
	"replica.balance":            {BalanceOff: "off", BalanceOnJoin: "join", BalanceAlways: "always"},
}

// timestampTypes are the values of message.timestamp.type.
var timestampTypes = []string{"CreateTime", LogAppendTime}

// LogAppendTime is the value of message.timestamp.type by which the leader sets the timestamps.
const LogAppendTime = "LogAppendTime"

// rackAwareSelector is the default of replica.selector.class, for which Kafka's files have an empty
// value.
const rackAwareSelector = "org.apache.kafka.common.replica.RackAwareReplicaSelector"

// nonzero are the settings whose range includes 0 although Kafka rejects it. A topic's retention.ms
// may be 0.
var nonzero = []string{
	"compression.gzip.level", "connections.max.idle.ms", "default.replication.factor", "log.retention.hours",
	"log.retention.minutes", "log.retention.ms", "offsets.retention.minutes", "offsets.topic.replication.factor",
	"transaction.state.log.replication.factor", KeysMaxSetting,
}

// Effective reports whether the setting's value changes what the broker does.
func (s Setting) Effective() bool { return s.put != nil }

// Harmless reports whether the setting accepts Kafka's range although it has no effect, because no
// value promises clients anything that the broker does not do. A setting that is neither effective
// nor harmless accepts only its default.
func (s Setting) Harmless() bool { return s.put == nil && s.Min < s.Max }

// Allowed describes the valid values, for the docs.
func (s Setting) Allowed() string {
	switch {
	case !s.Effective() && !s.Harmless():
		return s.Default
	case s.Type == boolean:
		return "true, false"
	case texts[s.Name].field != nil:
		return texts[s.Name].allowed
	case s.Name == shareResetSetting:
		return offsetResetAllowed
	case lists[s.Name].field != nil:
		return lists[s.Name].allowed()
	case s.Type == double && s.Max == math.MaxInt64:
		return fmt.Sprintf("at least %d", s.Min)
	case s.Type == text:
		return strings.TrimPrefix(strings.Join(choices[s.Name], ", "), ", ")
	case slices.Contains(nonzero, s.Name):
		return fmt.Sprintf("%d to %d, except 0", s.Min, s.Max)
	default:
		return fmt.Sprintf("%d to %d", s.Min, s.Max)
	}
}

// Validate returns an error that states the valid input if value is invalid.
func (s Setting) Validate(value string) error {
	_, _, err := s.parse(value)
	return err
}

// Canonical validates a client's value and returns it as Kafka describes it: without surrounding
// white space, a plus sign or leading zeros, and with booleans in lower case.
func (s Setting) Canonical(value string) (string, error) {
	canonical, _, err := s.parse(value)
	return canonical, err
}

// set applies a value to v. An invalid value leaves v unchanged.
func (s Setting) set(v *Values, value string) error {
	switch canonical, n, err := s.parse(value); {
	case err != nil:
		return err
	case texts[s.Name].field != nil:
		*texts[s.Name].field(v) = canonical
	case lists[s.Name].field != nil:
		*lists[s.Name].field(v) = List(canonical)
	case s.put != nil:
		s.put(v, n)
	}
	return nil
}

// parse returns a value's canonical text, and the number that put takes.
func (s Setting) parse(value string) (canonical string, n int64, err error) {
	switch value = strings.TrimSpace(value); {
	case lists[s.Name].field != nil:
		canonical, err = lists[s.Name].parse(value)
		return canonical, 0, err
	case s.Type == list && s.Effective():
		canonical, err = parseReplicaList(value)
		return canonical, 0, err
	case texts[s.Name].field != nil:
		return value, 0, texts[s.Name].check(value)
	case len(value) > valueBytesMax:
		return "", 0, errTooLong
	case s.Name == shareResetSetting:
		n, err = parseOffsetReset(value)
		return value, n, err
	case !s.Effective() && !s.Harmless():
		if !s.isDefault(value) {
			return "", 0, fmt.Errorf("must be %q: %s", s.Default, s.Help)
		}
		return s.Default, 0, nil
	case s.Type == boolean:
		on, err := ParseBool(value)
		if on {
			n = 1
		}
		return strconv.FormatBool(on), n, err
	case s.Default == rackAwareSelector && value == "":
		return s.Default, 0, nil
	case s.Type == text:
		if s.Name == migrationPolicy { // the only one whose case Kafka ignores
			value = strings.ToLower(value)
		}
		if n = int64(slices.Index(choices[s.Name], value)); n < 0 {
			return "", 0, fmt.Errorf("must be one of %s", s.Allowed())
		}
		return value, n, nil
	case s.Type == double:
		return s.parseDouble(value)
	}
	n, err = ParseInt(value, s.Min, s.Max)
	if err != nil || n == 0 && slices.Contains(nonzero, s.Name) {
		return "", 0, fmt.Errorf("must be an integer from %s", s.Allowed())
	}
	return strconv.FormatInt(n, 10), n, nil
}

// parseDouble is parse for a floating-point value. A Max of math.MaxInt64 means no upper limit.
func (s Setting) parseDouble(value string) (canonical string, bits int64, err error) {
	x, err := strconv.ParseFloat(value, 64)
	switch valid := err == nil && x >= float64(s.Min) && !math.IsInf(x, 0); {
	case valid && (x <= float64(s.Max) || s.Max == math.MaxInt64):
		return formatDouble(x), int64(math.Float64bits(x)), nil
	case s.Max == math.MaxInt64:
		return "", 0, fmt.Errorf("must be a number of %s", s.Allowed())
	default:
		return "", 0, fmt.Errorf("must be a number from %s", s.Allowed())
	}
}

// formatDouble formats a number that is not negative as Java does, such as 1.0 or 1.0E-4.
func formatDouble(x float64) string {
	withFraction := func(digits string) string {
		if strings.Contains(digits, ".") {
			return digits
		}
		return digits + ".0"
	}
	if x == 0 || x >= 1e-3 && x < 1e7 {
		return withFraction(strconv.FormatFloat(x, 'f', -1, 64))
	}
	digits, power, _ := strings.Cut(strconv.FormatFloat(x, 'E', -1, 64), "E")
	exponent, _ := strconv.Atoi(power) // FormatFloat wrote it
	return withFraction(digits) + "E" + strconv.Itoa(exponent)
}

// isDefault reports whether value is equivalent to the default.
func (s Setting) isDefault(value string) bool {
	if s.Type == boolean {
		return strings.EqualFold(value, s.Default)
	}
	if s.Type == list {
		return maps.Equal(listItems(value), listItems(s.Default))
	}
	if is, err := strconv.ParseFloat(s.Default, 64); err == nil {
		x, err := strconv.ParseFloat(value, 64)
		return err == nil && x == is
	}
	return value == s.Default
}

// listItems returns the items of a comma-separated list, without surrounding white space.
func listItems(value string) map[string]bool {
	items := map[string]bool{}
	for item := range strings.SplitSeq(value, ",") {
		items[strings.TrimSpace(item)] = true
	}
	return items
}

// ParseInt parses a decimal integer from low to high, inclusive. The error states the range.
func ParseInt(value string, low, high int64) (int64, error) {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < low || n > high {
		return 0, fmt.Errorf("must be an integer from %d to %d", low, high)
	}
	return n, nil
}

// ParseBool parses true or false, ignoring case.
func ParseBool(value string) (bool, error) {
	switch {
	case strings.EqualFold(value, "true"):
		return true, nil
	case strings.EqualFold(value, "false"):
		return false, nil
	default:
		return false, errors.New("must be true or false")
	}
}
