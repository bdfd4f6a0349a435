import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.net.URLEncoder;
import java.security.MessageDigest;
import java.security.Provider;
import java.security.Security;
import java.util.HexFormat;
import java.util.Map;
import java.util.StringJoiner;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import javax.security.auth.callback.CallbackHandler;
import javax.security.sasl.SaslServer;
import javax.security.sasl.SaslServerFactory;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.plain.PlainLoginModule;

/**
 * Gives a broker the mechanism AWS_MSK_IAM, as a stand-in for MSK. An access key is NAME-EXPIRY, in Unix milliseconds.
 * Its secret is "hush-key-" and its session token "hush token/", each followed by the access key. The principal is the
 * access key, so it changes with each renewal, as it does with Pod Identity.
 */
public class IamLoginModule extends PlainLoginModule {
    static final String MECHANISM = "AWS_MSK_IAM", HOST = "127.0.0.2", REGION = "eu-west-1";

    static {
        Security.addProvider(new Provider("IAM verifier", "1", "") {{
            put("SaslServerFactory." + MECHANISM, Factory.class.getName());
        }});
    }

    public static class Factory implements SaslServerFactory {
        public SaslServer createSaslServer(String m, String protocol, String host, Map<String, ?> p, CallbackHandler h) {
            return new Server();
        }

        public String[] getMechanismNames(Map<String, ?> properties) { return new String[] {MECHANISM}; }
    }

    static class Server implements SaslServer {
        String accessKey;

        public byte[] evaluateResponse(byte[] response) {
            try {
                accessKey = verify(new ObjectMapper().readTree(response));
            } catch (Exception e) {
                throw new SaslAuthenticationException(e.getMessage());
            }
            return "{\"version\":\"2020_10_22\",\"request-id\":\"1\"}".getBytes(UTF_8);
        }

        public String getMechanismName() { return MECHANISM; }
        public boolean isComplete() { return accessKey != null; }
        public String getAuthorizationID() { return accessKey; }
        public Object getNegotiatedProperty(String name) { return null; }
        public byte[] unwrap(byte[] b, int offset, int length) { throw new IllegalStateException(); }
        public byte[] wrap(byte[] b, int offset, int length) { throw new IllegalStateException(); }
        public void dispose() {}
    }

    /** Recomputes the Signature Version 4 of a login, and returns its access key. */
    static String verify(JsonNode login) throws Exception {
        String[] credential = login.path("x-amz-credential").asText().split("/", 2);
        String key = credential[0], date = login.path("x-amz-date").asText();
        String scope = date.substring(0, 8) + "/" + REGION + "/kafka-cluster/aws4_request";
        require(login.path("host").asText().equals(HOST), "Hostname verification failed");
        require(credential[1].equals(scope), "Wrong region or service");
        require(login.path("x-amz-security-token").asText().equals("hush token/" + key), "Invalid session token");
        require(Long.parseLong(key.split("-")[1]) > System.currentTimeMillis(), "The session token has expired");

        StringJoiner query = new StringJoiner("&");
        for (String name : new String[] {"Action", "X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires",
                "X-Amz-Security-Token", "X-Amz-SignedHeaders"}) {
            query.add(name + "=" + URLEncoder.encode(login.path(name.toLowerCase()).asText(), UTF_8).replace("+", "%20"));
        }
        String request = "GET\n/\n" + query + "\nhost:" + HOST + "\n\nhost\n" + sha256("");
        byte[] signature = ("AWS4hush-key-" + key).getBytes(UTF_8);
        for (String part : scope.split("/")) signature = hmac(signature, part);
        signature = hmac(signature, "AWS4-HMAC-SHA256\n" + date + "\n" + scope + "\n" + sha256(request));
        require(HexFormat.of().formatHex(signature).equals(login.path("x-amz-signature").asText()), "Access denied");
        return key;
    }

    static void require(boolean condition, String otherwise) {
        if (!condition) throw new IllegalArgumentException(otherwise);
    }

    static String sha256(String text) throws Exception {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
    }

    static byte[] hmac(byte[] key, String text) throws Exception {
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(key, "HmacSHA256"));
        return mac.doFinal(text.getBytes(UTF_8));
    }
}
