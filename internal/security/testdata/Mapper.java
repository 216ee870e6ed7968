import org.apache.kafka.common.security.ssl.SslPrincipalMapper;

/** Prints Kafka's user name for each pair of arguments, which are rules and a subject. */
public class Mapper {
    public static void main(String[] args) {
        for (int i = 0; i < args.length; i += 2) {
            try {
                System.out.println(SslPrincipalMapper.fromRules(args[i]).getName(args[i + 1]));
            } catch (Exception e) {
                System.out.println("rejected");
            }
        }
    }
}
