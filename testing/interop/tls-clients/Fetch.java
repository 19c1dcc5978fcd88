import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import java.util.Scanner;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;

/**
 * Reads one scenario per line (see java.go), sends the request in its argument, and writes the file "response".
 * Prints "ok" or the error.
 */
public record Fetch(
        String address, String version, String serverKey, String clientKey, String suite,
        boolean resume, boolean keyUpdate) {

    public static void main(String[] arguments) {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var f = lines.nextLine().split(" ");
            try {
                new Fetch(f[0], f[1], f[2], f[3], f[4], f[5].equals("true"), f[6].equals("true")).run(arguments[0]);
                System.out.println("ok");
            } catch (Exception error) {
                System.out.println(error.toString().replace('\n', ' '));
            }
        }
    }

    private void run(String request) throws Exception {
        var context = context();
        long created = send(context, request);
        if (resume && send(context, request) != created) {
            throw new IllegalStateException("the session was not resumed");
        }
    }

    /** Returns the creation time of the session, which a resumed session keeps. */
    private long send(SSLContext context, String request) throws Exception {
        var parts = address.split(":");
        try (var socket = (SSLSocket) context.getSocketFactory().createSocket(parts[0], Integer.parseInt(parts[1]))) {
            socket.setSoTimeout(120_000);
            socket.setTcpNoDelay(true);
            socket.setEnabledProtocols(new String[] {"TLSv" + version});
            if (!suite.isEmpty()) {
                socket.setEnabledCipherSuites(new String[] {suite});
            }
            socket.startHandshake();
            if (keyUpdate) {
                // In TLS 1.3, a second call requests a key update.
                socket.startHandshake();
            }
            socket.getOutputStream().write(request.getBytes());
            Files.write(Path.of("response"), socket.getInputStream().readAllBytes());
            return socket.getSession().getCreationTime();
        }
    }

    private SSLContext context() throws Exception {
        var password = new char[0];
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        store.setCertificateEntry("ca", certificate(serverKey + ".ca"));
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        if (!clientKey.isEmpty()) {
            var certificate = certificate(clientKey + ".crt");
            var base64 = Files.readString(Path.of(clientKey + ".key")).replaceAll("-----.*-----", "");
            var encoded = new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(base64));
            var key = KeyFactory.getInstance(certificate.getPublicKey().getAlgorithm()).generatePrivate(encoded);
            store.setKeyEntry("client", key, password, new Certificate[] {certificate});
        }
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, password);
        var context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    private static Certificate certificate(String file) throws Exception {
        try (var input = Files.newInputStream(Path.of(file))) {
            return CertificateFactory.getInstance("X.509").generateCertificate(input);
        }
    }
}
