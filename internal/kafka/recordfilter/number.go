package recordfilter

// sameNumber reports whether a and b are JSON numbers of the same value. It compares their digits,
// because a float64 cannot tell 64-bit IDs apart.
func sameNumber(a []byte, b string) bool {
	x, ok := parseNumber(a)
	if !ok {
		return false
	}
	y, ok := parseNumber(b)
	if !ok || x.negative != y.negative || x.exponent != y.exponent {
		return false
	}
	i, j := x.from, y.from
	for ; i < x.to && j < y.to; i, j = i+1, j+1 {
		if a[i] == '.' {
			i++
		}
		if b[j] == '.' {
			j++
		}
		if a[i] != b[j] {
			return false
		}
	}
	return i == x.to && j == y.to
}

// number is a decimal number in scientific notation. Zero, with either sign, is the zero value.
type number struct {
	negative bool
	// text[from:to] runs from the first to the last digit that is not 0, and may include the point.
	from, to int
	exponent int64 // of the first digit
}

// exponentDigitsMax keeps an exponent from overflowing.
const exponentDigitsMax = 18

// parseNumber parses a number in JSON's grammar, so the code 007 is not a number.
func parseNumber[T string | []byte](text T) (n number, ok bool) {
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
	n.negative = skip('-')
	n.from = at
	whole := digits()
	point := at
	if whole == 0 || whole > 1 && text[n.from] == '0' || skip('.') && digits() == 0 {
		return n, false
	}
	n.to = at
	if skip('e') || skip('E') {
		sign := int64(1)
		if !skip('+') && skip('-') {
			sign = -1
		}
		count := digits()
		if count == 0 || count > exponentDigitsMax {
			return n, false
		}
		for i := at - count; i < at; i++ {
			n.exponent = 10*n.exponent + sign*int64(text[i]-'0')
		}
	}
	for n.from < n.to && text[n.from] <= '0' { // 0 or the point
		n.from++
	}
	for n.from < n.to && text[n.to-1] <= '0' {
		n.to--
	}
	if n.from == n.to {
		return number{}, at == len(text)
	}
	n.exponent += int64(point - n.from)
	if n.from < point {
		n.exponent--
	}
	return n, at == len(text)
}
