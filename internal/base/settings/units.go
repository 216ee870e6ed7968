package settings

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// durationUnits are in nanoseconds. They are case-sensitive, because M could mean months.
var durationUnits = map[string]int64{
	"ms": int64(time.Millisecond), "s": int64(time.Second), "m": int64(time.Minute),
	"min": int64(time.Minute), "h": int64(time.Hour), "d": int64(day), "w": int64(7 * day),
}

// sizeUnits are in bytes, by lower-case name. K, M and G are absent: tools disagree on their base.
var sizeUnits = map[string]int64{
	"b": 1, "kb": 1e3, "mb": 1e6, "gb": 1e9, "tb": 1e12,
	"kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40,
}

// quantity matches a leading number with its unit.
var quantity = regexp.MustCompile(`^(\d{1,20}(?:\.\d{1,20})?) ?([A-Za-z]{1,3}) ?`)

var (
	errDuration = errors.New("must be an integer, or a duration such as 500ms, 30s, 5m, 12h or 7d")
	errSize     = errors.New("must be a number of bytes, or a size such as 512KiB, 4MB or 1GiB")
	errTooLarge = errors.New("must fit in a 64-bit integer")
)

// ParseDuration returns a duration as a whole number of unit. text is an integer of either sign,
// which is already in unit, or has units: ms, s, m, h, d or w, as in 7d, 1.5h or 1h30m. The error
// states the valid input.
func ParseDuration(text string, unit time.Duration) (int64, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, nil
	}
	total, ok := sumQuantities(text, durationUnits)
	if !ok {
		return 0, errDuration
	}
	return wholeNumber(total.Quo(total, big.NewRat(int64(unit), 1)), unit.String())
}

// ParseSize returns a size in bytes. text is an integer of either sign, or has a unit in any case:
// kB, MB, GB and TB are powers of 1000, and KiB, MiB, GiB and TiB (or Ki to Ti) powers of 1024. The
// error states the valid input.
func ParseSize(text string) (int64, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, nil
	}
	total, ok := sumQuantities(strings.ToLower(text), sizeUnits)
	if !ok {
		return 0, errSize
	}
	return wholeNumber(total, "1 byte")
}

// sumQuantities adds up a sequence of numbers with units, without rounding.
func sumQuantities(text string, units map[string]int64) (*big.Rat, bool) {
	total := new(big.Rat)
	for {
		match := quantity.FindStringSubmatch(text)
		if match == nil || units[match[2]] == 0 {
			return nil, false
		}
		n, _ := new(big.Rat).SetString(match[1]) // the pattern admits only valid numbers
		total.Add(total, n.Mul(n, big.NewRat(units[match[2]], 1)))
		if text = text[len(match[0]):]; text == "" {
			return total, true
		}
	}
}

func wholeNumber(n *big.Rat, unit string) (int64, error) {
	switch {
	case !n.IsInt():
		return 0, fmt.Errorf("must be a multiple of %s", strings.Replace(strings.Replace(unit, "m0s", "m", 1), "h0m", "h", 1))
	case !n.Num().IsInt64():
		return 0, errTooLarge
	}
	return n.Num().Int64(), nil
}

// Normalize converts a value that a person wrote to the form that Kafka's protocol requires. A
// duration or size with a unit becomes a plain number, such as 604800000 for retention.ms=7d, and a
// choice gets Kafka's case. The name of the setting or client property tells its unit. Other values
// are returned unchanged.
func Normalize(name, value string) (string, error) {
	var n int64
	var err error
	switch unit := timeUnit(name); {
	case !strings.ContainsFunc(value, isLetter):
		return value, nil
	case lists[name].field != nil:
		return strings.ToLower(value), nil
	case unit != 0:
		n, err = ParseDuration(value, unit)
	case isSize(name):
		n, err = ParseSize(value)
	default:
		for _, choice := range choices[name] {
			if strings.EqualFold(choice, value) {
				return choice, nil
			}
		}
		return value, nil
	}
	if err != nil {
		return "", err
	}
	return strconv.FormatInt(n, 10), nil
}

func isLetter(r rune) bool { return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' }

// timeUnit returns the unit of a setting that is a duration, or 0.
func timeUnit(name string) time.Duration {
	switch name[strings.LastIndexByte(name, '.')+1:] {
	case "ms":
		return time.Millisecond
	case "seconds", "secs":
		return time.Second
	case "minutes":
		return time.Minute
	case "hours":
		return time.Hour
	default:
		return 0
	}
}

// isSize reports whether a setting is a number of bytes.
func isSize(name string) bool {
	for _, suffix := range []string{
		".bytes", ".bytes.between.snapshots", ".buffer.size", ".receive.size", ".request.size",
		".rate", "batch.size", "buffer.memory",
	} {
		if strings.HasSuffix(name, suffix) {
			return true
		}
	}
	return false
}
