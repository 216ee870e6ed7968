package recordfmt

import "bytes"

// Splitter splits blocks of input at a delimiter. The parts are called lines.
type Splitter struct {
	Delimiter []byte // if empty, the whole input is one line
	// receives each line without its delimiter, valid only during the call
	Line    func(line []byte) error
	TooLong func() error // called when a line exceeds Max bytes
	Max     int
	partial []byte // incomplete line from earlier blocks
}

// Write processes a block. It returns the first error from Line or TooLong, after which the
// Splitter must not be used.
func (s *Splitter) Write(block []byte) error {
	searched := max(0, len(s.partial)-len(s.Delimiter)+1) // a delimiter can span two blocks
	s.partial = append(s.partial, block...)
	rest := s.partial
	for len(s.Delimiter) > 0 {
		at := bytes.Index(rest[searched:], s.Delimiter)
		if at < 0 {
			break
		}
		line := rest[:searched+at]
		if len(line) > s.Max {
			return s.TooLong()
		}
		if err := s.Line(line); err != nil {
			return err
		}
		rest, searched = rest[len(line)+len(s.Delimiter):], 0
	}
	if len(rest) > s.Max+max(len(s.Delimiter)-1, 0) {
		return s.TooLong()
	}
	s.partial = append(s.partial[:0], rest...)
	return nil
}

// End emits the last line if the input did not end with a delimiter.
func (s *Splitter) End() error {
	switch {
	case len(s.partial) == 0:
		return nil
	case len(s.partial) > s.Max:
		return s.TooLong()
	}
	return s.Line(s.partial)
}
