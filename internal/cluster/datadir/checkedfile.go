package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A checked file has one line of JSON, and then a line with its CRC-32C in hex.

func encodeChecked(v any) ([]byte, error) {
	line, err := json.Marshal(v)
	line = append(line, '\n')
	return append(line, checksumLine(line)...), err
}

func checksumLine(line []byte) string {
	return fmt.Sprintf("%08x\n", crc32.Checksum(line, crc32.MakeTable(crc32.Castagnoli)))
}

func decodeChecked(content []byte, v any) error {
	end := bytes.IndexByte(content, '\n') + 1
	if string(content[end:]) != checksumLine(content[:end]) {
		return errors.New("checksum mismatch")
	}
	return json.Unmarshal(content[:end], v)
}

// readChecked decodes a checked file of up to limit bytes into v.
func readChecked(fsys vfs.FS, name string, limit int64, v any) error {
	file, err := fsys.Open(name)
	if err != nil {
		return err
	}
	size, err := file.Size()
	content := make([]byte, min(size, limit))
	if err == nil && len(content) > 0 {
		_, err = file.ReadAt(content, 0)
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return err
	}
	return decodeChecked(content, v)
}

// writeChecked replaces a checked file atomically. Until its directory is synced, a power loss may
// bring back the previous content.
func writeChecked(fsys vfs.FS, name string, v any) error {
	content, err := encodeChecked(v)
	if err != nil {
		return err
	}
	return vfs.ReplaceFile(fsys, name, content)
}
