//go:build integration

package record

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/codectest"
)

// Output above the limit is rejected, and the Decompressor remains usable.
func TestDecompressRejectsBombs(t *testing.T) {
	const limit = 8 << 20
	zeros := make([]byte, 64<<20)
	for _, codec := range codectest.Codecs[1:] {
		t.Run(codec.Name, func(t *testing.T) {
			f := NewDecompressor(limit)
			for _, size := range []int{limit + 1, limit + 1000, 2 * limit, 3*limit + 77, len(zeros)} {
				if got, err := decompressWith(f, codec, codec.Pack(zeros[:size])); !errors.Is(err, ErrTooLarge) {
					t.Errorf("got %d of %d bytes, err = %v, want ErrTooLarge", len(got), size, err)
				}
			}
			if cap(f.buf) > maxRetainedBuffer {
				t.Errorf("retained a buffer of %d bytes", cap(f.buf))
			}
			if got, err := decompressWith(f, codec, codec.Pack([]byte("small"))); err != nil || string(got) != "small" {
				t.Errorf("next batch = %q, %v; want \"small\"", got, err)
			}
		})
	}
}
