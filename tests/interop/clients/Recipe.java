// Runs the recipe against the port in the first argument. recipes.rs appends the class Cache to this file.
import java.io.*;
import java.net.Socket;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** A minimal client for ASCII words, on one connection that all threads share. */
class Recipe implements Cache.Sender {
    static final int CALLERS = 20;
    final Socket socket;
    final BufferedReader replies;
    final AtomicInteger lookups = new AtomicInteger();

    Recipe(int port) throws IOException {
        socket = new Socket("127.0.0.1", port);
        replies = new BufferedReader(new InputStreamReader(socket.getInputStream()));
    }

    interface Scenario {
        void run(Recipe redis) throws Exception;
    }

    public static void main(String[] args) throws Exception {
        Map<String, Scenario> scenarios = new TreeMap<>(Map.of(
            "concurrent misses", redis -> redis.concurrentMissesShareOneQuery(redis),
            "a server without BYPASS", Recipe::aServerWithoutBypassStillProtectsTheOrigin,
            "a dead holder", Recipe::oneWaiterReplacesADeadHolder,
            "a full server", Recipe::aFullServerCausesNoWait,
            "a failed fill", Recipe::aFailedFillReturnsTheValue));
        List<String> failures = new ArrayList<>();
        for (var scenario : scenarios.entrySet()) {
            Recipe redis = new Recipe(Integer.parseInt(args[0]));
            redis.reset();
            try {
                scenario.getValue().run(redis);
            } catch (Exception | AssertionError error) {
                failures.add(scenario.getKey() + ": " + error);
            }
        }
        expect(List.of(), failures);
        System.out.println("all checks passed");
    }

    void concurrentMissesShareOneQuery(Cache.Sender redis) throws Exception {
        AtomicInteger queries = new AtomicInteger();
        Callable<String> load = () -> {
            // The fill is sent after the other callers have polled.
            while (lookups.get() < 2 * CALLERS) Thread.yield();
            return "Ada" + queries.incrementAndGet();
        };
        expectFromAllCallers("Ada1", () -> Cache.readThrough(redis, "user", load));
        try {
            expect("an exception", Cache.readThrough(redis, "gone", () -> { throw new TimeoutException(); }));
        } catch (TimeoutException expected) {
            expect(false, isLeased("gone"));
            expect(null, Cache.readThrough(redis, "gone", () -> null));
        }
        expect(null, Cache.readThrough(redis, "gone", load));
    }

    void aServerWithoutBypassStillProtectsTheOrigin() throws Exception {
        concurrentMissesShareOneQuery((command, args) -> send(command, String.join(" ", args).replace("BYPASS", "X")));
    }

    void oneWaiterReplacesADeadHolder() throws Exception {
        try {
            // An Error ends the holder without releasing its lease.
            Cache.readThrough(this, "user", () -> { throw new InternalError(); });
        } catch (InternalError expected) {
            expect(true, isLeased("user"));
        }
        AtomicInteger queries = new AtomicInteger();
        expectFromAllCallers("Ada1", () -> Cache.readThrough(this, "user", () -> "Ada" + queries.incrementAndGet()));
    }

    void aFullServerCausesNoWait() throws Exception {
        send("CONFIG SET maxmemory 1");
        expect("Ada", Cache.readThrough(this, "user", () -> "Ada"));
        expect(2, lookups.get());
    }

    void aFailedFillReturnsTheValue() throws Exception {
        // Without the permission, only the fill fails. Without replicas, the release fails too.
        var keepsLease =
            Map.of("ACL SETUSER default -cache.set -cache.absent", false, "CONFIG SET min-replicas-to-write 1", true);
        for (String refusal : keepsLease.keySet()) {
            for (String value : Arrays.asList("Ada", null)) {
                reset();
                expect(value, Cache.readThrough(this, "user", () -> { send(refusal); return value; }));
                acceptWrites();
                expect(keepsLease.get(refusal), isLeased("user"));
            }
        }
    }

    void reset() throws IOException {
        acceptWrites();
        send("FLUSHALL");
    }

    void acceptWrites() throws IOException {
        send("ACL SETUSER default +@all");
        send("CONFIG SET maxmemory-policy noeviction maxmemory 0 min-replicas-to-write 0");
    }

    boolean isLeased(String key) throws IOException {
        String token = (String) ((List<?>) send("CACHE.GET", key)).get(2);
        if (token != null) send("CACHE.RELEASE", key, token);
        return token == null;
    }

    static void expectFromAllCallers(String expected, Callable<String> caller) throws Exception {
        ExecutorService pool = Executors.newFixedThreadPool(CALLERS);
        List<Future<String>> values = pool.invokeAll(Collections.nCopies(CALLERS, caller));
        pool.shutdown();
        for (Future<String> value : values) expect(expected, value.get());
    }

    static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) throw new AssertionError(actual + " instead of " + expected);
    }

    public synchronized Object send(String command, String... args) throws IOException {
        socket.getOutputStream().write((command + " " + String.join(" ", args) + "\r\n").getBytes());
        if (command.equals("CACHE.GET")) lookups.incrementAndGet();
        return read();
    }

    Object read() throws IOException {
        String line = replies.readLine(), rest = line.substring(1);
        if (line.startsWith("-")) throw new IOException(rest);
        if (line.startsWith("$")) return rest.equals("-1") ? null : replies.readLine();
        if (!line.startsWith("*")) return rest;
        List<Object> items = new ArrayList<>();
        while (items.size() < Integer.parseInt(rest)) items.add(read());
        return items;
    }
}
