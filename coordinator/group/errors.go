package group

import (
	"github.com/twmb/franz-go/pkg/kerr"
)

// Kafka error codes used by this package.
var (
	errServer               = kerr.UnknownServerError.Code
	errUnknownPartition     = kerr.UnknownTopicOrPartition.Code
	errMetadataTooLarge     = kerr.OffsetMetadataTooLarge.Code
	errIllegalGeneration    = kerr.IllegalGeneration.Code
	errInconsistentProtocol = kerr.InconsistentGroupProtocol.Code
	errInvalidGroup         = kerr.InvalidGroupID.Code
	errUnknownMember        = kerr.UnknownMemberID.Code
	errInvalidSession       = kerr.InvalidSessionTimeout.Code
	errRebalance            = kerr.RebalanceInProgress.Code
	errUnsupportedVersion   = kerr.UnsupportedVersion.Code
	errInvalidRequest       = kerr.InvalidRequest.Code
	errNonEmpty             = kerr.NonEmptyGroup.Code
	errGroupNotFound        = kerr.GroupIDNotFound.Code
	errMemberIDRequired     = kerr.MemberIDRequired.Code
	errMaxSize              = kerr.GroupMaxSizeReached.Code
	errFencedInstance       = kerr.FencedInstanceID.Code
	errSubscribed           = kerr.GroupSubscribedToTopic.Code
	errNotAvailable         = kerr.CoordinatorNotAvailable.Code
	errNotCoordinator       = kerr.NotCoordinator.Code
	errUnknownTopicID       = kerr.UnknownTopicID.Code
	errTopicDenied          = kerr.TopicAuthorizationFailed.Code
	errLoading              = kerr.CoordinatorLoadInProgress.Code
	errFencedEpoch          = kerr.FencedMemberEpoch.Code
	errStaleEpoch           = kerr.StaleMemberEpoch.Code
	errUnreleasedInstance   = kerr.UnreleasedInstanceID.Code
	errUnsupportedAssignor  = kerr.UnsupportedAssignor.Code
	errInvalidPattern       = kerr.InvalidRegularExpression.Code
)
