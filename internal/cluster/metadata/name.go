package metadata

import (
	"cmp"
	"fmt"
)

// TopicNameMax is the maximum length of a topic name in bytes. As in Kafka, the name and a
// partition number then fit into a file name.
const TopicNameMax = 249

// OffsetsTopic stores consumer groups and their committed offsets.
const OffsetsTopic = "__consumer_offsets"

// IsInternal reports whether clients see a topic as internal.
func IsInternal(name string) bool { return name == OffsetsTopic }

// CheckTopicName returns an error wrapping ErrInvalidName unless Kafka allows the name: 1 to 249
// characters from a-z, A-Z, 0-9, '.', '_' and '-', other than "." and "..".
func CheckTopicName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("%w: name is empty", ErrInvalidName)
	case name == "." || name == "..":
		return fmt.Errorf("%w: %q is not allowed", ErrInvalidName, name)
	case len(name) > TopicNameMax:
		return fmt.Errorf("%w: %d bytes, must be at most %d", ErrInvalidName, len(name), TopicNameMax)
	}
	for i := range len(name) {
		if c := name[i]; !allowedInName(c) {
			return fmt.Errorf("%w: %q has %q at byte %d, must contain only ASCII letters, digits, '.', '_' and '-'",
				ErrInvalidName, name, c, i)
		}
	}
	return nil
}

// CheckReserved returns an error wrapping ErrInvalidName for the names of Kafka's internal topics.
// Clients must not create them, or their records would later be read as broker state.
func CheckReserved(name string) error {
	switch name {
	case OffsetsTopic, "__transaction_state", "__share_group_state", "__cluster_metadata", "__remote_log_metadata":
		return fmt.Errorf("%w: %q is reserved for brokers", ErrInvalidName, name)
	}
	return nil
}

func allowedInName(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-'
}

// compareNames orders names bytewise with '.' treated as '_'. Names that compare equal collide in
// Kafka's metric names, so only one may exist, and one lookup finds both a name and its collision.
func compareNames(a, b string) int {
	for i := range min(len(a), len(b)) {
		x, y := a[i], b[i]
		if x == y {
			continue
		}
		if x == '.' {
			x = '_'
		}
		if y == '.' {
			y = '_'
		}
		if x != y {
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(len(a), len(b))
}
