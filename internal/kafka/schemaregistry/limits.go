package schemaregistry

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/base/memlimit"
)

// These limits hold without a memory limit, and from fullMemoryBytes on. Below that they shrink in
// proportion, down to an eighth.
const (
	fullMemoryBytes = 2 << 30

	// JSONBytesMax limits Decoded.JSON.
	JSONBytesMax = 16 << 20
	// cacheBytesMax limits the estimated memory of the cached schemas.
	cacheBytesMax = 64 << 20
	// schemaBytesMax limits the text of a schema and all its references. Parsing allocates up to 300
	// times as much.
	schemaBytesMax = 1 << 20
	// protoElementsMax limits the brackets and separators of a schema and its references, to which
	// the parser's time and memory are proportional. A field has two or three.
	protoElementsMax = 50000
	// protobufFieldsMax limits the fields on the wire in one payload. A packed list counts as one.
	protobufFieldsMax = 1 << 19
)

// limits has the values of these constants for one Decoder.
type limits struct{ jsonBytes, cacheBytes, schemaBytes, protoElements, protobufFields int }

func limitsFor(memory memlimit.Plan) *limits {
	bytes := int64(fullMemoryBytes)
	if memory.Limit > 0 {
		bytes = min(max(memory.Limit, fullMemoryBytes/8), fullMemoryBytes)
	}
	scale := func(most int64) int { return int(most * bytes / fullMemoryBytes) }
	return &limits{scale(JSONBytesMax), scale(cacheBytesMax), scale(schemaBytesMax), scale(protoElementsMax), scale(protobufFieldsMax)}
}

// responseBytes leaves room for the escapes in the largest schema.
func (l *limits) responseBytes() int { return 2 * l.schemaBytes }

func (l *limits) schemaTooLarge() error {
	return fmt.Errorf("above the limit of %d bytes, with its references", l.schemaBytes)
}
