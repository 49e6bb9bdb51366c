// Leader election through the HTTP API of a local peer. The leader writes to coterie/examples/fenced_store.rs.
// Usage: [PEER_TOKEN=secret] java Leader.java http://127.0.0.1:8080 STORE_ADDRESS
import java.io.*;
import java.net.*;
import java.net.http.*;
import java.time.Duration;
import java.util.concurrent.*;
import java.util.regex.Pattern;
import java.util.stream.*;

public class Leader {
    static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    static final Duration TIMEOUT = Duration.ofSeconds(2);
    static volatile long deadline, wallDeadline; // The monotonic clock stops while the host is suspended.
    static volatile ScheduledExecutorService worker;
    static volatile Future<?> work;
    static volatile String candidate;

    /** Makes a request, and throws unless the status is 2xx. The timeout may be null. */
    static Stream<String> send(String method, String url, Duration timeout) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(url)).method(method, HttpRequest.BodyPublishers.noBody());
        var token = System.getenv().getOrDefault("PEER_TOKEN", "");
        if (!token.isEmpty()) request.header("Authorization", "Bearer " + token);
        if (timeout != null) request.timeout(timeout);
        var response = HTTP.send(request.build(), HttpResponse.BodyHandlers.ofLines());
        if (response.statusCode() >= 300) throw new IOException(response.body().collect(Collectors.joining()));
        return response.body();
    }

    /** Returns a word or a number of a flat JSON object, or "". The standard library has no JSON parser. */
    static String field(String json, String key) {
        var match = Pattern.compile("\"" + key + "\":\"?(\\w+)").matcher(json);
        return match.find() ? match.group(1) : "";
    }

    /** One step of the work. The token lets the store reject it if it arrives late. */
    static void write(String store, String token) {
        int colon = store.lastIndexOf(':');
        var address = new InetSocketAddress(store.substring(0, colon), Integer.parseInt(store.substring(colon + 1)));
        try (var socket = new Socket()) {
            socket.connect(address, 1000);
            socket.setSoTimeout(1000);
            socket.getOutputStream().write((token + " by Java " + ProcessHandle.current().pid() + "\n").getBytes());
            System.out.print(new String(socket.getInputStream().readAllBytes()));
        } catch (IOException error) {
            System.err.println(error);
        }
    }

    /** Stops the work, and then deletes the candidate. A stream that closes without a deletion reports a failure. */
    static synchronized void end() {
        if (candidate == null) return;
        boolean hasFailed = work != null && work.isDone();
        try {
            worker.shutdown();
            worker.awaitTermination(1, TimeUnit.DAYS); // The successor starts as soon as the candidate is deleted.
            if (!hasFailed) send("DELETE", candidate, TIMEOUT).close();
        } catch (IOException | InterruptedException ignored) {
            // The candidate is already gone, or it expires.
        }
        candidate = null;
    }

    /** Runs one candidate until it ends, and returns or throws the cause. */
    static String campaign(String peer, String store) throws IOException, InterruptedException, ExecutionException {
        // The stream has no timeout. From Java 26 on, a timeout also covers the body, and would end the candidate.
        var stream = send("POST", peer + "/v1/elections/writer/candidates", null);
        worker = Executors.newSingleThreadScheduledExecutor();
        work = null;
        deadline = System.nanoTime();
        try {
            for (var lines = stream.iterator(); lines.hasNext(); ) {
                var line = lines.next();
                if (worker.isShutdown()) return "stopped";
                if (work != null && work.isDone()) work.get(); // Throws the exception that has ended the work.
                var event = field(line, "event");
                if (event.equals("waiting")) {
                    candidate = peer + "/v1/candidates/" + field(line, "candidate");
                    System.out.println("waiting");
                } else if (event.equals("heartbeat")) {
                    long asked = System.nanoTime(), wallAsked = System.currentTimeMillis(); // Before the request.
                    var renewal = send("POST", candidate + "/renew", TIMEOUT).collect(Collectors.joining());
                    long valid = Long.parseLong(field(renewal, "valid_ms"));
                    deadline = asked + valid * 1_000_000;
                    wallDeadline = wallAsked + valid;
                } else if (event.equals("leading")) {
                    var token = field(line, "token");
                    System.out.println("leading with token " + token);
                    work = worker.scheduleWithFixedDelay(() -> {
                        boolean isValid = System.nanoTime() - deadline < 0 && System.currentTimeMillis() < wallDeadline;
                        if (isValid) write(store, token);
                    }, 0, 100, TimeUnit.MILLISECONDS);
                } else if (event.equals("release") || event.equals("lost")) {
                    return event + " " + field(line, "reason");
                }
            }
            return "the peer closed the stream";
        } finally {
            end();
            stream.close();
        }
    }

    public static void main(String[] args) throws InterruptedException {
        if (args.length != 2) throw new IllegalArgumentException("usage: java Leader.java PEER_URL STORE_ADDRESS");
        Runtime.getRuntime().addShutdownHook(new Thread(Leader::end)); // It runs after SIGINT and SIGTERM.
        for (; ; Thread.sleep(1000)) {
            try {
                System.out.println("ended: " + campaign(args[0], args[1]));
            } catch (IOException | UncheckedIOException | ExecutionException error) {
                System.out.println("ended: " + error);
            }
        }
    }
}
