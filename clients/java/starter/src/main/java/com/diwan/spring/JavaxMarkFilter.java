package com.diwan.spring;

import java.io.IOException;
import javax.servlet.Filter;
import javax.servlet.FilterChain;
import javax.servlet.ServletException;
import javax.servlet.ServletRequest;
import javax.servlet.ServletResponse;
import javax.servlet.http.HttpServletRequest;
import org.springframework.core.Ordered;

/** Gives the thread the mark of its request, in Spring Boot 2. */
final class JavaxMarkFilter implements Filter, Ordered {
    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
            throws IOException, ServletException {
        String previous = Lane.swap(Lane.parse(((HttpServletRequest) request).getHeader(Lane.HEADER)));
        try {
            chain.doFilter(request, response);
        } finally {
            Lane.swap(previous);
        }
    }
}
