package recordfmt

import "bytes"

// Splitter finds in blocks of input what stands between delimiters, here called lines.
type Splitter struct {
	Delimiter []byte                  // empty: all of the input is one line
	Line      func(line []byte) error // called with each, without its delimiter; lent for the call
	TooLong   func() error            // called when a line is longer than Max
	Max       int
	partial   []byte // the part of a line that came with earlier blocks
}

// Write takes a block. It returns the first error of Line or TooLong, and is of no use after it.
func (s *Splitter) Write(block []byte) error {
	searched := max(0, len(s.partial)-len(s.Delimiter)+1) // a delimiter can lie in two blocks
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

// End takes the last line, when no delimiter ended it.
func (s *Splitter) End() error {
	switch {
	case len(s.partial) == 0:
		return nil
	case len(s.partial) > s.Max:
		return s.TooLong()
	}
	return s.Line(s.partial)
}
