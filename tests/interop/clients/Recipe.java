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
    final CountDownLatch requests = new CountDownLatch(CALLERS);

    Recipe(int port) throws IOException {
        socket = new Socket("127.0.0.1", port);
        replies = new BufferedReader(new InputStreamReader(socket.getInputStream()));
    }

    public static void main(String[] args) throws Exception {
        Recipe redis = new Recipe(Integer.parseInt(args[0]));
        AtomicInteger queries = new AtomicInteger();
        Callable<String> load = () -> {
            redis.requests.await();
            return "Ada" + queries.incrementAndGet();
        };
        Callable<String> caller = () -> Cache.readThrough(redis, "user", load);
        ExecutorService pool = Executors.newFixedThreadPool(CALLERS);
        List<Future<String>> values = pool.invokeAll(Collections.nCopies(CALLERS, caller));
        pool.shutdown();
        for (Future<String> value : values) expect("Ada1", value.get());
        try {
            expect("an exception", Cache.readThrough(redis, "gone", () -> { throw new TimeoutException(); }));
        } catch (TimeoutException expected) {
            expect(null, Cache.readThrough(redis, "gone", () -> null));
        }
        expect(null, Cache.readThrough(redis, "gone", load));
        System.out.println("all checks passed");
    }

    static void expect(String expected, String actual) {
        if (!Objects.equals(expected, actual)) throw new AssertionError(actual + " instead of " + expected);
    }

    public synchronized Object send(String command, String... args) throws IOException {
        socket.getOutputStream().write((command + " " + String.join(" ", args) + "\r\n").getBytes());
        requests.countDown();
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
