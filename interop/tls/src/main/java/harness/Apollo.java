package harness;

import com.ctrip.framework.apollo.ConfigService;

/** Reads the key `colour` with apollo-client and compares it with the argument. */
public final class Apollo {
    public static void main(String[] args) {
        String value = ConfigService.getAppConfig().getProperty("colour", "missing");
        System.out.println("colour = " + value);
        Runtime.getRuntime().halt(value.equals(args[0]) ? 0 : 1);
    }
}
