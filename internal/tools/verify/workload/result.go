package workload

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// ErrNoResult means that a response lacks what its request has asked for.
var ErrNoResult = errors.New("the response has no result for the request")

// resultError returns the error of a response to a request that names one partition, topic, group
// or resource. After nil, the caller may index that one result. The partitions of a share group's
// responses are left to the caller.
//
//nolint:funlen // one case for each API
func resultError(response kmsg.Response) error {
	switch r := response.(type) {
	case *kmsg.ApiVersionsResponse:
		return nil
	case *kmsg.InitProducerIDResponse:
		return codeError(r.ErrorCode, nil)
	case *kmsg.AddOffsetsToTxnResponse:
		return codeError(r.ErrorCode, nil)
	case *kmsg.EndTxnResponse:
		return codeError(r.ErrorCode, nil)
	case *kmsg.ShareGroupHeartbeatResponse:
		return codeError(r.ErrorCode, nil)
	case *kmsg.ShareFetchResponse:
		return codeError(r.ErrorCode, nil)
	case *kmsg.ShareAcknowledgeResponse:
		return codeError(r.ErrorCode, nil)

	case *kmsg.MetadataResponse:
		if len(r.Brokers) > 0 {
			return nil
		}
	case *kmsg.FindCoordinatorResponse:
		if len(r.Coordinators) == 1 {
			return codeError(r.Coordinators[0].ErrorCode, nil)
		}
	case *kmsg.CreateTopicsResponse:
		if len(r.Topics) == 1 {
			return codeError(r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage)
		}
	case *kmsg.CreatePartitionsResponse:
		if len(r.Topics) == 1 {
			return codeError(r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage)
		}
	case *kmsg.DeleteTopicsResponse:
		if len(r.Topics) == 1 {
			return codeError(r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage)
		}
	case *kmsg.DescribeConfigsResponse:
		if len(r.Resources) == 1 {
			return codeError(r.Resources[0].ErrorCode, r.Resources[0].ErrorMessage)
		}
	case *kmsg.IncrementalAlterConfigsResponse:
		if len(r.Resources) == 1 {
			return codeError(r.Resources[0].ErrorCode, r.Resources[0].ErrorMessage)
		}
	case *kmsg.DeleteGroupsResponse:
		if len(r.Groups) == 1 {
			return codeError(r.Groups[0].ErrorCode, nil)
		}

	case *kmsg.ProduceResponse:
		if len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
			return codeError(r.Topics[0].Partitions[0].ErrorCode, nil)
		}
	case *kmsg.ListOffsetsResponse:
		if len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
			return codeError(r.Topics[0].Partitions[0].ErrorCode, nil)
		}
	case *kmsg.AddPartitionsToTxnResponse:
		if len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
			return codeError(r.Topics[0].Partitions[0].ErrorCode, nil)
		}
	case *kmsg.TxnOffsetCommitResponse:
		if len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
			return codeError(r.Topics[0].Partitions[0].ErrorCode, nil)
		}

	// These have an error code on two levels.
	case *kmsg.FetchResponse:
		if r.ErrorCode != 0 {
			return codeError(r.ErrorCode, nil)
		}
		if len(r.Topics) == 1 && len(r.Topics[0].Partitions) == 1 {
			return codeError(r.Topics[0].Partitions[0].ErrorCode, nil)
		}
	case *kmsg.OffsetFetchResponse:
		if len(r.Groups) == 1 && r.Groups[0].ErrorCode != 0 {
			return codeError(r.Groups[0].ErrorCode, nil)
		}
		if len(r.Groups) == 1 && len(r.Groups[0].Topics) == 1 && len(r.Groups[0].Topics[0].Partitions) == 1 {
			return codeError(r.Groups[0].Topics[0].Partitions[0].ErrorCode, nil)
		}
	case *kmsg.DescribeShareGroupOffsetsResponse:
		if len(r.Groups) == 1 && (r.Groups[0].ErrorCode != 0 || len(r.Groups[0].Topics) == 1) {
			return codeError(r.Groups[0].ErrorCode, nil)
		}
	}
	return ErrNoResult
}

// codeError returns the error for a Kafka error code and its optional message, or nil for 0.
func codeError(code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil || message == nil || *message == "" || clientsecurity.Denied(err) {
		return err
	}
	return explainedError{kerr.TypedErrorForCode(code), *message}
}

// explainedError has the broker's message in place of the code's general description.
type explainedError struct {
	code    *kerr.Error
	message string
}

func (e explainedError) Error() string { return e.code.Message + ": " + e.message }
func (e explainedError) Unwrap() error { return e.code }
