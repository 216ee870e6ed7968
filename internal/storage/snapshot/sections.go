package snapshot

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// A snapshot of format 2 has tagged sections between its offsets and its body: a u16 count of at
// least 1, and for each section a u16 tag, a u32 length and the data. Tags ascend, and no section
// is empty. A snapshot without sections has format 1.
const sectionHeaderBytes = 6

// Tag identifies a section. It is at least 1.
type Tag uint16

// The log itself reads the sections with these tags. The state machine assigns all others.
const (
	// manifestTag is the section for Snapshot.Manifest. It is never among Snapshot.Sections.
	manifestTag Tag = 2
	// KeyRunsTag is the section of the state to which the log's key runs belong. In the encoding,
	// Snapshot.KeysNeeded precedes its data as an i64.
	KeyRunsTag Tag = 3
	// LostRangeTag is the section with the offsets that an operator has given up.
	LostRangeTag Tag = 7
)

// Sections holds the optional parts of a state machine's state, which are opaque here. None is
// empty. Copies of a Snapshot share the map, so replace it instead of modifying it.
type Sections map[Tag][]byte

// Schema has a key for each section that a state machine knows. The value, unless it is nil,
// returns an error for data that makes the snapshot corrupt.
type Schema map[Tag]func(data []byte) error

// ErrEmptySection means that a snapshot has a section which should have been omitted.
var ErrEmptySection = errors.New("empty section")

// tags returns the tags in ascending order.
func (s Sections) tags() []Tag { return slices.Sorted(maps.Keys(s)) }

func (s Sections) validate() error {
	for _, tag := range s.tags() {
		if tag == 0 || tag == manifestTag {
			return fmt.Errorf("section has the reserved tag %d", tag)
		}
		if len(s[tag]) == 0 {
			return ErrEmptySection
		}
	}
	return nil
}

// appendSections appends b.Sections together with the manifest and KeysNeeded.
func (b Snapshot) appendSections(dst []byte) []byte {
	be := binary.BigEndian

	all := Sections{}
	maps.Copy(all, b.Sections)
	if len(b.Manifest) > 0 {
		all[manifestTag] = b.Manifest
	}
	if data, ok := all[KeyRunsTag]; ok {
		all[KeyRunsTag] = append(be.AppendUint64(nil, uint64(b.KeysNeeded)), data...)
	}

	dst = be.AppendUint16(dst, uint16(len(all)))
	for _, tag := range all.tags() {
		dst = be.AppendUint16(dst, uint16(tag))
		dst = be.AppendUint32(dst, uint32(len(all[tag])))
		dst = append(dst, all[tag]...)
	}
	return dst
}

// readSections decodes the sections at the start of data into b, and returns what follows them.
func (b *Snapshot) readSections(data []byte, schema Schema) (rest []byte, _ error) {
	// All tags are read before any content is judged, so that a later version's snapshot is not
	// taken for corrupt and repaired.
	all, rest, err := splitSections(data, schema)
	if err != nil {
		return nil, err
	}

	if data, ok := all[KeyRunsTag]; ok {
		if len(data) < 8 {
			return nil, fmt.Errorf("key section has only %d bytes", len(data))
		}
		b.KeysNeeded = batch.Offset(binary.BigEndian.Uint64(data))
		all[KeyRunsTag] = data[8:]
	}

	for _, tag := range all.tags() {
		if check := schema[tag]; check != nil {
			if err := check(all[tag]); err != nil {
				return nil, err
			}
		}
		if len(all[tag]) == 0 {
			return nil, ErrEmptySection
		}
	}

	b.Manifest = all[manifestTag]
	delete(all, manifestTag)
	if len(all) > 0 {
		b.Sections = all
	}
	return rest, nil
}

// splitSections returns the sections at the start of data as they are encoded, and what follows
// them. An unknown tag is an unknownSectionError: every section changes what the snapshot means.
func splitSections(data []byte, schema Schema) (all Sections, rest []byte, _ error) {
	be := binary.BigEndian
	if len(data) < 2 || be.Uint16(data) == 0 {
		return nil, nil, errors.New("format 2 without sections")
	}

	all = Sections{}
	rest = data[2:]
	var previous Tag
	for range be.Uint16(data) {
		if len(rest) < sectionHeaderBytes || int64(be.Uint32(rest[2:])) > int64(len(rest)-sectionHeaderBytes) {
			return nil, nil, errors.New("truncated section")
		}

		tag := Tag(be.Uint16(rest))
		if tag <= previous {
			return nil, nil, fmt.Errorf("section %d follows section %d", tag, previous)
		}
		if _, known := schema[tag]; !known && tag != manifestTag {
			return nil, nil, unknownSectionError(tag)
		}

		end := sectionHeaderBytes + int(be.Uint32(rest[2:]))
		all[tag] = rest[sectionHeaderBytes:end]
		rest = rest[end:]
		previous = tag
	}
	return all, rest, nil
}

// unknownSectionError is the tag of a section that a later version has written.
type unknownSectionError Tag

func (e unknownSectionError) Error() string {
	return fmt.Sprintf("snapshot has the unknown section %d", uint16(e))
}
