package keyrules

import (
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// EachStoredKey calls visit with the offset and the idempotency key of each record of a stored batch
// that has one. The key is valid only during the call. It fails as ExtractBatch does.
func (s *Scheme) EachStoredKey(codecs *Codecs, b []byte, h batch.Header, visit func(batch.Offset, []byte)) error {
	f := codecs.get()
	defer codecs.put(f)
	plain, err := f.Parse(b, h)
	if err != nil {
		return err
	}

	for r := range record.All(plain, h) { // Parse has checked them
		if key := s.KeyOf(&r); len(key) > 0 {
			visit(r.Offset, key)
		}
	}
	return nil
}
