package com.diwan.spring;

import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.io.IOException;
import java.util.Collections;
import java.util.Enumeration;
import java.util.List;
import org.springframework.core.Ordered;

/** Gives the thread the mark of its request, since Spring Boot 3. In a gateway it removes the mark instead. */
final class JakartaMarkFilter implements Filter, Ordered {
    private final boolean isGateway;

    JakartaMarkFilter(boolean isGateway) {
        this.isGateway = isGateway;
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
            throws IOException, ServletException {
        HttpServletRequest received = (HttpServletRequest) request;
        String header = received.getHeader(Lane.HEADER);

        String previous = Lane.swap(isGateway ? null : Lane.parse(header));
        try {
            chain.doFilter(isGateway && header != null ? new UnmarkedRequest(received) : received, response);
        } finally {
            Lane.swap(previous);
        }
    }

    private static final class UnmarkedRequest extends HttpServletRequestWrapper {
        UnmarkedRequest(HttpServletRequest request) {
            super(request);
        }

        @Override
        public String getHeader(String name) {
            return Lane.HEADER.equalsIgnoreCase(name) ? null : super.getHeader(name);
        }

        @Override
        public Enumeration<String> getHeaders(String name) {
            return Lane.HEADER.equalsIgnoreCase(name) ? Collections.emptyEnumeration() : super.getHeaders(name);
        }

        @Override
        public Enumeration<String> getHeaderNames() {
            List<String> names = Collections.list(super.getHeaderNames());
            names.removeIf(Lane.HEADER::equalsIgnoreCase);
            return Collections.enumeration(names);
        }
    }
}
