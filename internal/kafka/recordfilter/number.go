package recordfilter

import "cmp"

// number is a decimal number in scientific notation. Zero, with either sign, is the zero value.
type number struct {
	sign int // -1, 0 or 1
	// digits run from the first to the last that is not 0, and may include the point.
	digits   []byte
	exponent int64 // of the first digit
}

// compare returns the order of two numbers. It compares their digits, because a float64 can tell
// neither 64-bit IDs nor all amounts apart. It reads no further than the shorter number.
func (n number) compare(other number) int {
	if n.sign != other.sign {
		return cmp.Compare(n.sign, other.sign)
	}
	if n.exponent != other.exponent {
		return n.sign * cmp.Compare(n.exponent, other.exponent)
	}

	a, b := n.digits, other.digits
	for ; len(a) > 0 && len(b) > 0; a, b = a[1:], b[1:] {
		if a[0] == '.' {
			a = a[1:]
		}
		if b[0] == '.' {
			b = b[1:]
		}
		if a[0] != b[0] {
			return n.sign * cmp.Compare(a[0], b[0])
		}
	}
	return n.sign * cmp.Compare(len(a), len(b))
}

// exponentDigitsMax keeps an exponent from overflowing.
const exponentDigitsMax = 18

// parseNumber parses a number in JSON's grammar, so the code 007 is not a number. The result
// refers to text.
func parseNumber(text []byte) (n number, ok bool) {
	at := 0
	skip := func(c byte) bool {
		if at == len(text) || text[at] != c {
			return false
		}
		at++
		return true
	}
	digits := func() (count int) {
		for ; at < len(text) && '0' <= text[at] && text[at] <= '9'; at++ {
			count++
		}
		return count
	}

	n.sign = 1
	if skip('-') {
		n.sign = -1
	}
	from := at
	whole := digits()
	point := at
	if whole == 0 || whole > 1 && text[from] == '0' || skip('.') && digits() == 0 {
		return number{}, false
	}
	to := at
	if skip('e') || skip('E') {
		sign := int64(1)
		if !skip('+') && skip('-') {
			sign = -1
		}
		count := digits()
		if count == 0 || count > exponentDigitsMax {
			return number{}, false
		}
		for i := at - count; i < at; i++ {
			n.exponent = 10*n.exponent + sign*int64(text[i]-'0')
		}
	}

	for from < to && text[from] <= '0' { // 0 or the point
		from++
	}
	for from < to && text[to-1] <= '0' {
		to--
	}
	if from == to {
		return number{}, at == len(text)
	}
	n.digits = text[from:to]
	n.exponent += int64(point - from)
	if from < point {
		n.exponent--
	}
	return n, at == len(text)
}
