package keyindex

import "github.com/oncemq/oncemq/internal/kafka/batch"

// Fingerprint identifies an idempotency key within a partition. Its bits must be uniformly
// distributed.
type Fingerprint [16]byte

// Row says that the record at Offset has the key Fingerprint.
type Row struct {
	Fingerprint Fingerprint
	Offset      batch.Offset
	// CRC is the CRC-32C of the record's key and value.
	CRC uint32
}
