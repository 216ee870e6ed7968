package main

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// serial matches the number that makes the name of a spare topic or consumer group unique.
var serial = regexp.MustCompile(`-spare\d+`)

// summarize returns the parts of a response that must be equal on both brokers: names, error codes,
// authorized operations, and whether there is data. Entries are in brackets and sorted. A response
// or entry without any of these is "ok". names maps topic IDs to names.
func summarize(resp kmsg.Response, names map[[16]byte]string) string {
	return serial.ReplaceAllString(summarizeStruct(reflect.ValueOf(resp).Elem(), names), "")
}

func summarizeStruct(v reflect.Value, names map[[16]byte]string) string {
	var words []string
	for i := range v.NumField() {
		if word := summarizeField(v.Type().Field(i).Name, reflect.Indirect(v.Field(i)), names); word != "" {
			words = append(words, word)
		}
	}
	return cmp.Or(strings.Join(words, " "), "ok")
}

func summarizeField(name string, v reflect.Value, names map[[16]byte]string) string {
	if !v.IsValid() {
		return ""
	}
	switch name {
	case "AuthorizedOperations", "ClusterAuthorizedOperations":
		return operations(int32(v.Int()))
	case "ErrorCode":
		return codeName(v.Int())
	}
	if v.IsZero() || v.Kind() == reflect.Slice && v.Len() == 0 {
		return ""
	}
	switch name {
	case "Topic", "Group", "GroupID", "TransactionalID", "Key", "ResourceName", "User", "Type", "Name", "Feature", "Mechanism", "Iterations", "Value":
		return fmt.Sprint(v)
	case "ConfigErrorCode":
		return "configs:" + codeName(v.Int())
	case "TopicID":
		return "#" + cmp.Or(names[v.Interface().([16]byte)], "new")
	case "Brokers", "Nodes", "Configs", "RecordBatches", "Records", "MemberAssignment", "CurrentVoters", "SessionID", "SessionLifetimeMillis", "SupportedMechanisms":
		return "+" + name
	case "ApiKeys", "SupportedFeatures", "FinalizedFeatures":
		return ""
	}
	if v.Kind() != reflect.Slice || v.Type().Elem().Kind() != reflect.Struct {
		return ""
	}
	var entries []string
	for i := range v.Len() {
		// The test's own users would only lengthen a listing, and Kafka's super user is not in it.
		if entry := summarizeStruct(v.Index(i), names); !strings.HasPrefix(entry, callerPrefix) && !strings.HasPrefix(entry, adminUser) {
			entries = append(entries, entry)
		}
	}
	slices.Sort(entries)
	return "[" + strings.Join(entries, ", ") + "]"
}

func codeName(code int64) string {
	if code == 0 {
		return ""
	}
	return kerr.TypedErrorForCode(int16(code)).Message
}

// operations formats a bit field of authorized operations. The lowest value means "not requested".
func operations(bits int32) string {
	if bits == math.MinInt32 {
		return ""
	}
	var names []string
	for op := range 31 {
		if bits&(1<<op) != 0 {
			names = append(names, kmsg.ACLOperation(op).String())
		}
	}
	return "may(" + strings.Join(names, " ") + ")"
}
