import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;

/** Runs Debezium's engine at its best: it converts nothing, and only prints the number of rows after each batch. */
public class DebeziumCounter {
    /** Each argument is a property, as NAME=VALUE. */
    public static void main(String[] arguments) {
        Properties properties = new Properties();
        for (String argument : arguments) {
            String[] pair = argument.split("=", 2);
            properties.setProperty(pair[0], pair[1]);
        }
        AtomicLong rows = new AtomicLong();
        DebeziumEngine.create(Connect.class)
            .using(properties)
            .notifying((records, committer) -> {
                if (!records.isEmpty()) {
                    committer.markProcessed(records.get(records.size() - 1));
                    System.out.println("rows " + rows.addAndGet(records.size()));
                }
                committer.markBatchFinished();
            })
            .build()
            .run();
    }
}
