import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import org.apache.kafka.tools.ProducerPerformance;

/**
 * Runs several instances of Kafka's load generator in one JVM, which stays warm between the runs.
 *
 * <p>The argument is the number of instances, and each has one connection. Each line of the standard
 * input has their arguments and starts a run. The line "finished" follows their reports.
 */
public class Producers {
    public static void main(String[] arguments) throws Exception {
        int producerCount = Integer.parseInt(arguments[0]);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));

        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] producerArguments = line.split("\t");
            List<Thread> producers = new ArrayList<>();
            for (int number = 0; number < producerCount; number++) {
                producers.add(new Thread(() -> produce(producerArguments)));
            }

            producers.forEach(Thread::start);
            for (Thread producer : producers) {
                producer.join();
            }
            System.out.println("finished");
        }
    }

    private static void produce(String[] arguments) {
        try {
            ProducerPerformance.main(arguments);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
