package recordfmt

import "bytes"

// Splitter splits blocks of input at a delimiter. The parts are called lines.
type Splitter struct {
	Delimiter []byte // if empty, the whole input is one line
	CRLF      bool   // a CR before the delimiter belongs to the line end
	// CROnly means that the input is split at CR. Write clears it once the input has a delimiter or
	// more than Max bytes.
	CROnly bool
	// receives each line without its delimiter, valid only during the call
	Line    func(line []byte) error
	TooLong func() error // called when a line exceeds Max bytes
	// BareCR, if not nil, is called before a line with a CR is passed on, skipped or rejected.
	BareCR func()
	Max    int
	Skip   int64 // lines that are still to be discarded, whatever their length

	partial []byte // incomplete line from earlier blocks
	hadCR   bool   // the last line ended in CRLF
}

// Write processes a block. It returns the first error from Line or TooLong, after which the
// Splitter must not be used.
func (s *Splitter) Write(block []byte) error {
	// Only a line that has begun in an earlier block is copied.
	if at := bytes.Index(block, s.Delimiter); len(s.partial) > 0 && len(s.Delimiter) > 0 && at >= 0 {
		end := at + len(s.Delimiter)
		if err := s.split(block[:end]); err != nil {
			return err
		}
		block = block[end:]
	}
	return s.split(block)
}

// split passes on the lines that end in block, and keeps the rest.
func (s *Splitter) split(block []byte) error {
	searched := max(0, len(s.partial)-len(s.Delimiter)+1) // a delimiter can span two blocks
	rest := block
	if len(s.partial) > 0 {
		s.partial = append(s.partial, block...)
		rest = s.partial
	}

	for len(s.Delimiter) > 0 {
		at := bytes.Index(rest[searched:], s.Delimiter)
		if at < 0 {
			break
		}
		line := rest[:searched+at]
		rest, searched, s.CROnly = rest[len(line)+len(s.Delimiter):], 0, false
		s.hadCR = s.CRLF && len(line) > 0 && line[len(line)-1] == '\r'
		if s.hadCR {
			line = line[:len(line)-1]
		}
		if err := s.emit(line); err != nil {
			return err
		}
	}

	// A line to skip is kept up to the same size as any other, because it may be the whole input.
	if line := bytes.TrimSuffix(rest, []byte{'\r'}); len(line) > s.Max+max(len(s.Delimiter)-1, 0) {
		s.reportCR(line)
		if s.Skip == 0 {
			return s.TooLong()
		}
		rest, s.CROnly = rest[max(0, len(rest)-len(s.Delimiter)-1):], false
	}
	s.partial = append(s.partial[:0], rest...)
	return nil
}

// End emits the last line if the input did not end with a delimiter.
func (s *Splitter) End() error {
	switch {
	case len(s.partial) == 0:
		return nil
	case s.CROnly:
		return s.emitCRLines()
	case s.hadCR: // a shell's "$(cat FILE)" removes only the LF of the last line
		return s.emit(bytes.TrimSuffix(s.partial, []byte{'\r'}))
	}
	return s.emit(s.partial)
}

func (s *Splitter) emitCRLines() error {
	cr := []byte{'\r'}
	for line := range bytes.SplitSeq(bytes.TrimSuffix(s.partial, cr), cr) {
		if err := s.emit(line); err != nil {
			return err
		}
	}
	return nil
}

func (s *Splitter) reportCR(line []byte) {
	if s.BareCR != nil && bytes.IndexByte(line, '\r') >= 0 {
		s.BareCR()
	}
}

func (s *Splitter) emit(line []byte) error {
	s.reportCR(line)

	switch {
	case s.Skip > 0:
		s.Skip--
		return nil
	case len(line) > s.Max:
		return s.TooLong()
	}
	return s.Line(line)
}
