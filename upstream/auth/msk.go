package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	awscreds "github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/twmb/franz-go/pkg/sasl"
	mskiam "github.com/twmb/franz-go/pkg/sasl/aws"
)

const awsChain = "the AWS credential chain"

// mskOptions are the options of AWS's IAMLoginModule that are accepted.
var mskOptions = []string{
	"awsProfileName", "awsRoleArn", "awsRoleSessionName", "awsRoleExternalId", "awsStsRegion",
	"awsRoleAccessKeyId", "awsRoleSecretAccessKey", "awsRoleSessionToken",

	// The rest are ignored.
	"awsDebugCreds", "awsMaxRetries", "awsMaxBackOffTimeMs",
	"awsAddDefaultProviders", // a profile or role that fails is an error, never a reason to use another principal
	"awsShouldUseFips",       // in Java, it only lets AWS_USE_FIPS_ENDPOINT apply, which it always does in the Go SDK
	"awsMskRegionProvider",   // a Java class, for brokers without a region in their name; AWS_REGION serves for those
}

var mskBroker = regexp.MustCompile(`\.kafka[a-z-]*\.([a-z0-9-]+)\.amazonaws\.com`)

// mskRegion returns the region in the name of an MSK broker, or "".
func mskRegion(broker string) string {
	if match := mskBroker.FindStringSubmatch(broker); match != nil {
		return match[1]
	}
	return ""
}

// mskMechanism is AWS_MSK_IAM with credentials from the AWS SDK's default chain.
type mskMechanism struct {
	options map[string]string // of sasl.jaas.config
	cache   credentialCache[aws.Credentials]
}

// loadMSK sets up AWS_MSK_IAM. The SDK is not used before the first login.
func loadMSK(creds *credentials, jaas map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(jaas)) {
		if !slices.Contains(mskOptions, name) {
			return fmt.Errorf("sasl.jaas.config: the option %s is not supported for IAM: use %s",
				name, strings.Join(mskOptions, ", "))
		}
	}
	if jaas["awsProfileName"] != "" { // as in Java, where the profile comes first in the chain
		maps.DeleteFunc(jaas, func(name, _ string) bool { return strings.HasPrefix(name, "awsRole") })
	}
	m := &mskMechanism{options: jaas}
	m.cache = credentialCache[aws.Credentials]{
		what:  "AWS credentials",
		fetch: m.fetch,
		fix: "give the sidecar an IAM role (IRSA, Pod Identity or an instance profile), AWS_PROFILE or " +
			"AWS_ACCESS_KEY_ID, and check the role's trust policy",
	}
	creds.mechanism, creds.check = m, m.cache.check
	creds.user = cmp.Or(jaas["awsRoleArn"], "the IAM principal")
	creds.rejectionFix = "allow the IAM principal kafka-cluster:Connect on the cluster, use the brokers' own names " +
		"in --upstream, and check the local clock"
	return nil
}

func (*mskMechanism) Name() string { return "AWS_MSK_IAM" }

func (m *mskMechanism) Authenticate(ctx context.Context, broker string) (sasl.Session, []byte, error) {
	keys, _, err := m.cache.get(ctx, broker, fetchWait)
	if err != nil {
		return nil, nil, err
	}
	session, write, err := mskiam.Auth{
		AccessKey:    keys.AccessKeyID,
		SecretKey:    keys.SecretAccessKey,
		SessionToken: keys.SessionToken,
		UserAgent:    "offset-sidecar",
	}.AsManagedStreamingIAMMechanism().Authenticate(ctx, broker)
	if err != nil {
		return nil, nil, &CredentialsError{"AWS_REGION is not set", err.Error(), "set it to the cluster's region"}
	}
	return session, write, nil
}

// fetch runs the credential chain from scratch, so that it sees changes to ~/.aws. The SDK's own cache is not used,
// because logins would wait for STS whenever it renews.
func (m *mskMechanism) fetch(ctx context.Context, broker string) (aws.Credentials, time.Time, error) {
	m.cache.setSource(awsChain)
	ctx, cancel := context.WithTimeout(ctx, 3*fetchTimeout) // a chain may ask several servers
	defer cancel()
	client := awshttp.NewBuildableClient().WithTimeout(fetchTimeout).WithTransportOptions(configureTransport)
	options := []func(*config.LoadOptions) error{
		config.WithSharedConfigProfile(m.options["awsProfileName"]),
		config.WithRegion(m.options["awsStsRegion"]),
		config.WithDefaultRegion(cmp.Or(mskRegion(broker), "aws-global")),
		config.WithHTTPClient(client),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
		config.WithRetryer(func() aws.Retryer { return aws.NopRetryer{} }),
		config.WithCredentialsCacheOptions(func(o *aws.CredentialsCacheOptions) { o.ExpiryWindow = 0 }),
		config.WithAPIOptions([]func(*middleware.Stack) error{m.recordSource}),
		config.WithLogger(logging.Nop{}),
	}
	if id := m.options["awsRoleAccessKeyId"]; id != "" {
		options = append(options, config.WithCredentialsProvider(awscreds.NewStaticCredentialsProvider(
			id, m.options["awsRoleSecretAccessKey"], m.options["awsRoleSessionToken"])))
	}
	loaded, err := config.LoadDefaultConfig(ctx, options...)
	if err != nil {
		return aws.Credentials{}, time.Time{}, err
	}
	provider := loaded.Credentials
	if role := m.options["awsRoleArn"]; role != "" {
		provider = stscreds.NewAssumeRoleProvider(sts.NewFromConfig(loaded), role, func(o *stscreds.AssumeRoleOptions) {
			o.RoleSessionName = cmp.Or(m.options["awsRoleSessionName"], "aws-msk-iam-auth") // as in Java
			if id := m.options["awsRoleExternalId"]; id != "" {
				o.ExternalID = &id
			}
		})
	}
	keys, err := provider.Retrieve(ctx)
	if err != nil {
		return keys, time.Time{}, redactAWSError(err, m.options["awsRoleSessionToken"])
	}
	if !keys.CanExpire {
		keys.Expires = time.Time{}
	}
	return keys, keys.Expires, nil
}

// recordSource makes the SDK report each server that it asks, so that an error can name one that hangs.
func (m *mskMechanism) recordSource(stack *middleware.Stack) error {
	return stack.Deserialize.Add(middleware.DeserializeMiddlewareFunc("RecordSource", func(
		ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
	) (middleware.DeserializeOutput, middleware.Metadata, error) {
		if request, ok := in.Request.(*smithyhttp.Request); ok {
			name := "AWS " + awsmiddleware.GetServiceID(ctx)
			switch stack.ID() { // these two clients set no service id
			case "GetCredentials":
				name = "the container credentials endpoint"
			case "GetToken", "GetMetadata":
				name = "the EC2 instance metadata service"
			}
			m.cache.setSource(name + " at " + request.URL.Host)
		}
		return next.HandleDeserialize(ctx, in)
	}), middleware.After)
}

// redactAWSError removes what the SDK's errors may quote: the output of a credential_process, and the tokens that were
// sent to a server.
func redactAWSError(err error, sessionToken string) error {
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok {
		return errors.New("the profile's credential_process failed, or its output is not valid")
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		return request.Err
	}
	secrets := []string{sessionToken, os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN"), os.Getenv("AWS_SESSION_TOKEN")}
	for _, name := range []string{"AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"} {
		token, _ := input.Settings.ReadFile(os.Getenv(name))
		secrets = append(secrets, strings.TrimSpace(string(token)))
	}
	return errors.New(redact(err.Error(), secrets...))
}
