package keyindex

import (
	"errors"
	"hash/crc32"

	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// spill is a temporary file for the tags of a large run, which follow its rows. In memory they would
// double the tags of the merged runs.
type spill struct {
	out  *prefix.RunWriter
	file *prefix.Run // nil until replay
	buf  []byte      // the high and the low byte of each tag
	crc  uint32
}

func (s *spill) add(high, low byte) error {
	s.buf = append(s.buf, high, low)
	if len(s.buf) < streamBytes {
		return nil
	}
	return s.flush()
}

func (s *spill) flush() error {
	if len(s.buf) == 0 {
		return nil
	}
	s.crc = crc32.Update(s.crc, castagnoli, s.buf)
	_, err := s.out.Write(s.buf)
	s.buf = s.buf[:0]
	return err
}

// replay passes the high bytes and then the low bytes of all tags to write. After an error they may have
// been wrong.
func (s *spill) replay(l *layout, write func([]byte) error) (err error) {
	if err := s.flush(); err != nil {
		return err
	}
	// No manifest lists the file, so a restart removes it.
	if s.file, err = s.out.Finish(l.first, l.next, int64(l.rows)); err != nil {
		return err
	}
	reader, err := s.file.Open()
	if err != nil {
		return err
	}
	defer reader.Close()
	for half := range 2 {
		var crc uint32
		for at := int64(0); at < s.file.Bytes; at += streamBytes {
			b := s.buf[:min(streamBytes, s.file.Bytes-at)]
			if err := reader.ReadAt(b, at); err != nil {
				return err
			}
			crc = crc32.Update(crc, castagnoli, b)
			for i := range len(b) / 2 {
				b[i] = b[2*i+half]
			}
			if err := write(b[:len(b)/2]); err != nil {
				return err
			}
		}
		if crc != s.crc {
			return errors.New("checksum mismatch in the temporary file of tags")
		}
	}
	return nil
}

// close removes the file.
func (s *spill) close() {
	s.out.Abort()
	if s.file != nil {
		s.file.Release()
	}
}
