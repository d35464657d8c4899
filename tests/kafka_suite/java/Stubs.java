import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import javassist.util.proxy.Proxy;
import javassist.util.proxy.ProxyFactory;
import org.objenesis.ObjenesisHelper;

/** Makes instances of Kafka's classes whose methods are implemented by {@link Answers}. */
public final class Stubs {
    private static final Map<Class<?>, Class<?>> proxyClasses = new ConcurrentHashMap<>();

    public static Object call(Answers answers, String type, String method, Object[] args) {
        Object answer;
        try {
            answer = answers.to(method, args);
        } catch (RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new RuntimeException(error);
        }
        if (answer == Answers.UNKNOWN) {
            throw new NotApplicable("internals: " + type + "." + method);
        }
        return answer;
    }

    static <T> T of(Class<T> type, Answers answers) {
        Proxy stub = (Proxy) ObjenesisHelper.newInstance(proxyClasses.computeIfAbsent(type, Stubs::proxyClass));
        stub.setHandler((self, method, real, args) -> call(answers, type.getSimpleName(), method.getName(), args));
        return type.cast(stub);
    }

    /** Returns a stub with a single method. */
    static <T> T of(Class<T> type, String only, Callable<Object> answer) {
        return of(type, (method, args) -> method.equals(only) ? answer.call() : Answers.UNKNOWN);
    }

    private static Class<?> proxyClass(Class<?> type) {
        ProxyFactory factory = new ProxyFactory();
        if (type.isInterface()) {
            factory.setInterfaces(new Class<?>[] {type});
        } else {
            factory.setSuperclass(type);
        }
        // Scala computes default arguments in methods with this infix.
        factory.setFilter(method ->
                method.getDeclaringClass() != Object.class && !method.getName().contains("$default$"));
        return factory.createClass();
    }
}
