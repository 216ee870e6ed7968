package render

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/recordclient"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

func TestPreviewDoesNotHoldAHugeValueToDecodeIt(t *testing.T) {
	var p Preview
	e := new(recordclient.Entry)
	e.Value = fakeregistry.Frame(fakeregistry.AvroID, make([]byte, wirePages*PageBytesMax))
	p.KeepWire("t", e)
	held := p.wire.Value.Size()
	if p.DecodeWire(t.Context(), new(schemaregistry.Decoder)); held > 0 || p.DecodedValue.err != errTooLargeForPreview {
		t.Errorf("%d bytes held, and the result is %+v", held, p.DecodedValue)
	}
}

func TestPreviewOfAnUnreadableRecordHasOnlyItsPosition(t *testing.T) {
	e := &recordclient.Entry{Batch: new(batch.Header), Unreadable: true}
	e.Offset = 1

	if p := NewPreview(2, e, wire.KeySource{}); p.Partition != 2 || p.Offset != 1 || !p.Truncated || p.Value != nil {
		t.Errorf("preview = %+v, want a truncated one without a value", p)
	}
}
